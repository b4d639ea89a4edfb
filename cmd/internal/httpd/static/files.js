// This module has what the console shows only for capture files: their verdict, and the view File with its timeline.
// The verdict and its words come from the node, which has run the check of `moldtape verify` on the files.

import {dayView} from './day.js';
import {card, h, note, pill, sub, table} from './dom.js';
import {count, number, sentence} from './format.js';
import {verdictTone, withCode} from './health.js';
import {paged} from './pages.js';
import {href, leadsTo} from './place.js';
import {loadArchive, missingArchive} from './recordings.js';
import {dateTime, iso, unixSecond} from './time.js';
import {maxShortMillis} from './timeline.js';

/** @import * as api from '../api.d.ts' */
/** @import {Child} from './dom.js' */
/** @import {Verdict} from './health.js' */
/** @import {Place} from './place.js' */

const faultsPerPage = 3;
const maxShortMessages = 100_000; // The node reads each message of a short period.
const recordingTable = table('Recording', 'Verdict', 'Period', '#Messages', '#Lost');

/** @param {string[]} paths */
function nameOfFiles(paths) {
  const bases = paths.map(path => path.slice(path.lastIndexOf('/') + 1));
  const names = new Set(bases).size === paths.length ? bases : paths;
  const listed = names.length > 3 ? [names[0], count(names.length - 1, 'more file')] : names;
  return new Intl.ListFormat('en-GB').format(listed);
}

/** Returns the recordings with the worst verdict first, and among those the largest one. */
function worstFirst() {
  const order = ['incomplete', 'unverified'];
  /** @type {(r: api.Recording) => number} */
  const rank = r => (order.includes(r.verdict) ? order.indexOf(r.verdict) : order.length);
  return loadArchive().data?.recordings.toSorted((a, b) => rank(a) - rank(b) || b.messages - a.messages);
}

/**
 * Adds the recording that most deserves a look, unless the place names one.
 * @type {(here: Place) => Place}
 */
export const withRecording = here => ({recording: worstFirst()?.at(0)?.name, ...here});

/**
 * Returns the whole of a recording of a few seconds as a zoom, because only a zoom has steps below a second.
 * @param {api.Recording} [r]
 * @returns {Place}
 */
function zoomIfShort(r) {
  if (!r?.first_time || !r.last_time || r.messages > maxShortMessages) return {};
  const from = 1000 * unixSecond(r.first_time);
  const to = 1000 * (unixSecond(r.last_time) + 1);
  return to - from <= maxShortMillis ? {from: iso(from), to: iso(to)} : {};
}

/**
 * @param {api.Subject} subject
 * @returns {Verdict}
 */
export function filesVerdict({files = [], verdict = '', summary = '', faults}) {
  const title = `${nameOfFiles(files)} ${files.length > 1 ? 'together are' : 'is'} ${verdict}`;
  const answer = {tone: verdictTone(verdict), title, detail: sentence(summary)};
  const worst = worstFirst()?.at(0);
  if (worst?.missing) return {...answer, link: {text: 'Show the hole', to: {view: 'day', recording: worst.name, show: 'hole'}}};
  if (worst?.verdict === 'unverified') {
    return {...answer, link: {text: 'Show the doubt', to: {view: 'day', recording: worst.name, show: 'doubt'}}};
  }
  if (!faults) return {...answer, sign: verdict === 'intact' && '✓'};
  const tone = answer.tone === 'bad' ? 'bad' : 'warn'; // A part of an intact file may be a feed that nobody has checked.
  return {...answer, tone, link: {text: 'Show what was not read', to: {view: 'day', show: 'Not read'}}};
}

/**
 * @param {api.RetransmitStatus} status
 * @param {Place} here
 * @returns {Child}
 */
export function filesView(status, here) {
  const recordings = worstFirst();
  if (!recordings) return missingArchive(loadArchive().error);
  const {recording} = withRecording(here);
  const zoom = zoomIfShort(recordings.find(r => r.name === recording));
  const faults = status.console?.faults ?? [];
  /** @type {(page: string[]) => Child} */
  const drawFaults = page => page.map(text => note('warn', withCode(`${text}.`)));
  return [
    faults.length > 0 && card('Not read', null, paged('faults', faults, drawFaults, faultsPerPage)),
    dayView(status, {...zoom, ...here, recording}, recordings.length > 1 && recordingsCard(recordings, recording)),
  ];
}

/**
 * @param {api.Recording[]} recordings
 * @param {string | undefined} shown
 */
function recordingsCard(recordings, shown) {
  /** @param {api.Recording} r */
  const row = r => {
    const target = {view: 'day', recording: r.name};
    return recordingTable.row(
      {key: r.name, ...leadsTo(target), 'aria-current': r.name === shown ? 'true' : null},
      [h('a', {href: href(target)}, r.name), sub(r.feed)],
      pill(r.tone, r.verdict),
      [dateTime(r.first_time), sub(`to ${dateTime(r.last_time)}`)],
      number(r.messages),
      h('span', {class: r.missing > 0 ? 'bad' : 'zero'}, number(r.missing)),
    );
  };
  const list = paged('files', recordings, page => recordingTable.of(page.map(row)));
  return card('Recordings', sub('Click one to see its timeline.'), list);
}
