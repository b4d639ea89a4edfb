// This module draws a tile for each channel of a plant. The tiles of one feed share a row. Within it, channels with similar
// names form a family, whose heading has what the names share, and whose tiles have the rest. No name is ever cut off.

import {card, h, sub} from './dom.js';
import {number} from './format.js';
import {severityTone} from './health.js';
import {href} from './place.js';

/** @import * as api from '../api.d.ts' */
/** @import {Child} from './dom.js' */

const maxLargeTiles = 48; // A large tile has a second line, and room for a longer name.
const minFamily = 3;

/**
 * @param {api.ChannelHealth[]} channels
 * @param {(channel: api.ChannelHealth) => string} keyOf
 */
function groupBy(channels, keyOf) {
  /** @type {Map<string, api.ChannelHealth[]>} */
  const groups = new Map();
  for (const channel of channels) {
    const key = keyOf(channel);
    groups.set(key, [...(groups.get(key) ?? []), channel]);
  }
  return groups;
}

/** @type {(name: string) => string[]} "arca-12" has the parts "arca", "-" and "12". */
const partsOf = name => name.match(/\p{L}+|\d+|./gsu) ?? [];

/**
 * Names are similar if one of these gives the same text for them. The closest likeness comes first.
 * @type {((name: string) => string)[]}
 */
const likenesses = [name => name.replace(/[^\p{L}]+/gu, ' ').trim(), name => partsOf(name)[0]];

/**
 * Divides channels into families, in the order of their first members. Those that resemble too few others share one.
 * @param {api.ChannelHealth[]} channels
 */
function familiesOf(channels) {
  const families = [];
  let rest = channels;
  for (const likeness of likenesses) {
    const groups = [...groupBy(rest, c => likeness(c.channel)).values()];
    families.push(...groups.filter(group => group.length >= minFamily));
    const taken = new Set(families.flat());
    rest = rest.filter(c => !taken.has(c));
  }
  if (rest.length > 0) families.push(rest);
  return families.sort((a, b) => channels.indexOf(a[0]) - channels.indexOf(b[0]));
}

/**
 * Counts the parts with which all lists begin.
 * @param {string[][]} lists
 */
function sharedStart(lists) {
  const differs = lists[0].findIndex((part, i) => lists.some(list => list[i] !== part));
  return differs < 0 ? lists[0].length : differs;
}

/**
 * Splits names into the start and the end that all share, as in "nyse-…-a", and the part of each that differs.
 * @param {string[]} names
 */
function split(names) {
  const parts = names.map(partsOf);
  const start = sharedStart(parts);
  const rests = parts.map(list => list.slice(start));
  const end = sharedStart(rests.map(list => list.toReversed()));
  // "itch" has no part of its own beside "itch2", so it keeps its whole name.
  const labels = rests.map((list, i) => list.slice(0, list.length - end).join('') || names[i]);
  const pattern = [...parts[0].slice(0, start), '…', ...rests[0].slice(rests[0].length - end)].join('');
  return {heading: names.length > 1 && start + end > 0 && pattern, labels};
}

/**
 * @param {api.ChannelHealth[]} family
 * @param {boolean} isLarge
 * @param {Map<string, number>} rates
 */
function familyBlock(family, isLarge, rates) {
  const names = family.map(c => c.channel);
  const areShort = names.every(name => name.length <= (isLarge ? 16 : 7));
  const {heading, labels} = areShort ? {heading: '', labels: names} : split(names);
  const links = family.map(({channel, severity, word}, i) => {
    const tone = severityTone(severity);
    const rate = rates.get(channel);
    const detail = tone === 'good' && rate !== undefined ? `${number(rate)} messages/s` : word;
    const title = `${channel}: ${word}`;
    const attrs = {key: channel, class: tone, href: href({view: 'now', channel}), title, 'aria-label': title};
    return h('a', attrs, h('b', null, labels[i]), isLarge && sub(detail));
  });
  const style = `--letters: ${Math.max(...labels.map(label => label.length))}`;
  return h('div.family', {key: names[0], style}, heading && h('h4', null, heading), h('div', null, links));
}

/**
 * The places of the tiles depend only on the channels, so a tile stays where it is when its state changes.
 * @param {api.ChannelHealth[]} channels
 * @param {Map<string, number>} rates in messages per second, of the channels that are captured
 * @returns {Child}
 */
export function plantCard(channels, rates) {
  const isLarge = channels.length <= maxLargeTiles;
  const toneByWord = new Map(channels.map(c => [c.word, severityTone(c.severity)]));
  const legend = [...toneByWord].sort().map(([word, tone]) => {
    const n = channels.filter(c => c.word === word).length;
    return h('span.link', {class: tone}, `${word}: ${n}`);
  });
  const feeds = groupBy(channels, c => c.feed ?? '');
  const rows = [...feeds].map(([feed, own]) => {
    const blocks = familiesOf(own).map(family => familyBlock(family, isLarge, rates));
    return h('section', {key: feed}, feeds.size > 1 && h('h3', null, feed), h('div', null, blocks));
  });
  return card('Channels', legend, h('div.plant', {class: isLarge && 'large'}, rows));
}
