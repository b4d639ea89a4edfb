// This module writes numbers, sizes, durations and names as text, in English whatever the browser's language is.
// A number and its unit are joined by a no-break space (\u00a0).

/** @import * as api from '../api.d.ts' */

const wholeDigits = new Intl.NumberFormat('en-US', {maximumFractionDigits: 0});
const threeDigits = new Intl.NumberFormat('en-US', {maximumSignificantDigits: 3});

export const compact = new Intl.NumberFormat('en-US', {notation: 'compact', maximumSignificantDigits: 3}).format;
export const dollars = new Intl.NumberFormat('en-US', {minimumFractionDigits: 2, maximumFractionDigits: 9}).format;

/** @type {(n: number | bigint) => string} */
export const number = n => wholeDigits.format(n);

/** @type {(n: number, word: string) => string} */
export const count = (n, word) => `${number(n)} ${word}${n === 1 ? '' : 's'}`;

/** @type {(share: number) => string} */
export const percent = share => `${threeDigits.format(100 * share)}%`;

/** @type {<T>(list: T[], numberOf: (item: T) => number | undefined) => number} */
export const sum = (list, numberOf) => list.reduce((total, item) => total + (numberOf(item) ?? 0), 0);

/** @type {(x: number, least: number, most: number) => number} */
export const clamp = (x, least, most) => Math.max(least, Math.min(most, x));

/** @type {(seqs: Partial<api.Range>) => string} */
export const range = ({first_seq: first, last_seq: last}) => (first === last ? `${first}` : `${first}..${last}`);

/**
 * Gives a text of the node a capital letter, a full stop, and a space for the next sentence.
 * @type {(text: string) => string}
 */
export const sentence = text => text.charAt(0).toUpperCase() + text.slice(1).replace(/\.?$/, '. ');

/**
 * Makes a sentence of an error. The name of the recording at its beginning must not get a capital letter.
 * @type {(error: string, recording: string) => string}
 */
export const errorText = (error, recording) => (error.startsWith(recording) ? `${error}.` : sentence(error));

/**
 * Returns CHANNEL/SESSION[@TAKE]. A take counts the recordings of one session from 1.
 * @param {string} channel
 * @param {api.Session} recording
 */
export function nameOf(channel, {session, take}) {
  // Take 1 is normally left out. But the node would read a name such as itch/latest as a time, unless it has a take.
  const looksLikeTime = /^(latest|yesterday|\d{4}-\d\d-\d\d)$/.test(session);
  return take > 1 || looksLikeTime ? `${channel}/${session}@${take}` : `${channel}/${session}`;
}

const byteUnits = {B: 1, kB: 1e3, MB: 1e6, GB: 1e9, TB: 1e12};
const secondUnits = {ns: 1e-9, µs: 1e-6, ms: 1e-3, s: 1};

/**
 * Writes x in the largest unit that it reaches.
 * @param {number} x
 * @param {Record<string, number>} sizes by the name of the unit, the smallest first
 */
function scaled(x, sizes) {
  const units = Object.keys(sizes);
  const unit = units.findLast(name => x >= sizes[name]) ?? units[0];
  return `${threeDigits.format(x / sizes[unit])}\u00a0${unit}`;
}

/** @type {(n: number) => string} */
export const bytes = n => scaled(n, byteUnits);

/**
 * @param {number} seconds
 * @returns {string}
 */
export function duration(seconds) {
  const day = 86400;
  const whole = Math.round(seconds);
  const minutes = Math.floor(whole / 60);
  if (whole >= 730 * day) return count(whole / day / 365.25, 'year');
  if (whole >= 2 * day) return count(whole / day, 'day');
  if (minutes >= 60) return `${Math.floor(minutes / 60)}\u00a0h ${minutes % 60}\u00a0min`;
  if (minutes >= 1) return whole % 60 ? `${minutes}\u00a0min ${whole % 60}\u00a0s` : `${minutes}\u00a0min`;
  if (seconds < 0) return `−${duration(-seconds)}`;
  return seconds > 0 ? scaled(seconds, secondUnits) : '0\u00a0s';
}

/**
 * Is like duration, but keeps the microseconds of a time above a second. A clock that counts TAI (atomic time, 37 s
 * ahead of UTC) adds 37 s to each latency, and three digits would then hide the real value.
 * @type {(seconds: number) => string}
 */
export const delay = seconds => (Math.abs(seconds) < 1 ? duration(seconds) : `${seconds.toFixed(6)}\u00a0s`);
