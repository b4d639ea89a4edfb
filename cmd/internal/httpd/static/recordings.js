// This module holds the list of the archive's recordings, which most views need, and lets the user choose one.

import {empty, h, note} from './dom.js';
import {sentence} from './format.js';
import {liveMaxAge, loader, redraw} from './node.js';
import {go} from './place.js';

/** @import * as api from '../api.d.ts' */
/** @import {Loader} from './node.js' */
/** @import {Target} from './place.js' */

const maxChoices = 500; // in the menu of recordings

/** @type {Loader<api.Archive>} */
const load = loader();
let url = 'recordings';

/** Returns the last answer at once, as `data` or `error`, and requests a newer one if it is old. */
export const loadArchive = () => load(url, liveMaxAge);

/** By default, the node leaves out older recordings and those that retention has deleted. This adds them to all views. */
export function listAll() {
  url = 'recordings?all';
  redraw();
}

/**
 * Returns what a view shows while it has no list of recordings.
 * @param {string | undefined} error
 */
export function missingArchive(error) {
  return error ? note('bad', sentence(`The recordings cannot be listed: ${error}`)) : empty('The recordings are loading.');
}

/**
 * Sorts by the time of the last message, but puts the live recordings first. Those keep their order,
 * because their last times change with each message, and their rows would jump.
 * @template {{state: string, last_time: api.Time | null}} T
 * @param {T[]} recordings
 */
export function newestFirst(recordings) {
  /** @type {(recording: T) => number} */
  const lastTime = recording => new Date(recording.last_time ?? 0).getTime();
  const live = recordings.filter(r => r.state === 'live');
  const others = recordings.filter(r => r.state !== 'live');
  return [...live, ...others.sort((a, b) => lastTime(b) - lastTime(a))];
}

/**
 * Returns a menu of recordings.
 * @param {Target} target where a choice leads, together with the chosen recording
 * @param {string[]} names
 * @param {string} chosen
 */
export function picker(target, names, chosen) {
  const choices = new Set([...names.slice(0, maxChoices), chosen]);
  return h(
    'select',
    {'aria-label': 'Recording', value: chosen, onchange: event => go({...target, recording: event.target.value})},
    [...choices].map(name => h('option', {key: name, value: name}, name)),
  );
}
