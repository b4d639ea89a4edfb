// This module converts and writes times. They are shown in the zone of the node, as its commands show them,
// and not in that of the browser. A Date holds only milliseconds, so the further digits are taken from the text.

import nodeZone from './zone.js'; // The node generates this module.

/**
 * A time is milliseconds since 1970, or an RFC 3339 text. Only a text is exact to the nanosecond.
 * @typedef {number | string} Time
 */

export const dayMillis = 86_400_000;
export const zone = nodeZone.name;

/**
 * Returns the nine digits after the second.
 * @type {(text: string) => string}
 */
const fractionOf = text => (text.match(/\.(\d+)/)?.[1] ?? '').padEnd(9, '0');

/** @type {(text: string) => number} */
const nanosWithinMilli = text => Number(fractionOf(text).slice(3));

/** @type {(time: Time) => number} */
export const millis = time => (typeof time === 'string' ? Date.parse(time) + nanosWithinMilli(time) / 1e6 : time);

/** @type {(text: string) => bigint} */
export const nanos = text => BigInt(Date.parse(text)) * 1_000_000n + BigInt(nanosWithinMilli(text));

/** @type {(from: string, to: string) => number} */
export const secondsBetween = (from, to) => Number(nanos(to) - nanos(from)) / 1e9;

/**
 * Returns the second since 1970 in which a time lies.
 * @type {(text: string) => number}
 */
export const unixSecond = text => Math.floor(Date.parse(text) / 1000);

/**
 * Reports whether a text is a whole time in UTC, as the node writes it, and not a typed one such as "09:30".
 * @type {(text: string) => boolean}
 */
export const isExact = text => /^\d{4}-.+T.+Z$/.test(text) && Date.parse(text) > 0;

/**
 * Writes a time in UTC, to the microsecond.
 * @param {Time} time
 */
export function iso(time) {
  const micros = Math.round(millis(time) * 1000);
  const toTheMilli = new Date(Math.floor(micros / 1000)).toISOString();
  const rest = String(micros % 1000).padStart(3, '0');
  return toTheMilli.replace('Z', `${rest}Z`).replace(/\.?(000)+Z/, 'Z'); // Groups of zeros at the end are dropped.
}

/** @param {Time} time Returns the zone's offset from UTC that applies then. It changes with daylight saving time. */
const ruleAt = time => nodeZone.offsets.findLast(rule => 1000 * rule.since <= millis(time)) ?? nodeZone.offsets[0];

/** @type {(time: Time) => number} in milliseconds east of UTC */
export const offsetAt = time => 1000 * ruleAt(time).seconds;

/** @type {(time: Time) => string} an abbreviation such as EDT */
export const zoneAt = time => ruleAt(time).name;

/** @type {(time: Time) => string} the ISO text of the node's wall clock; its final Z does not mean UTC. */
const local = time => new Date(new Date(time).getTime() + offsetAt(time)).toISOString();

/** @type {(time: Time) => string} */
export const date = time => local(time).slice(0, 10);

/** @type {(time: Time | null | undefined) => string} */
export const dateTime = time => (time ? `${date(time)} ${clock(time)}` : '–');

/**
 * Returns the first characters of HH:MM:SS.nnnnnnnnn.
 * @param {Time} time
 */
export function clock(time, length = 'HH:MM:SS'.length) {
  const text = typeof time === 'string' ? time : iso(time);
  return `${local(text).slice(11, 19)}.${fractionOf(text)}`.slice(0, length);
}

/** @type {(time: Time) => string} the time of day, with all nine digits */
export const exact = time => clock(time, 'HH:MM:SS.nnnnnnnnn'.length);

/** @type {(time: Time) => string} the time of day, without the groups of zeros at its end */
export const brief = time => exact(time).replace(/\.?(000)+$/, '');
