// This module loads and draws the timeline of a recording, for the views Day, Moment and Replay.
// The plot shows the rate of messages. Lanes below it mark the holes (messages that it lacks),
// the repairs, the restarts of the capture, and the times in which a line was late. A line is one of the redundant
// multicast groups of a feed. The node divides the period into steps of equal length, and counts the messages of each.

import {band, chartWidth, frame, gridLine, lane, laneHeight, laneMark, roundStep, timeAxis, top} from './chart.js';
import {button, empty, h, note} from './dom.js';
import {clamp, compact, count, duration, number, sentence} from './format.js';
import {liveMaxAge, loader, redraw} from './node.js';
import {queryOf} from './place.js';
import {brief, date, iso, millis, unixSecond} from './time.js';

/** @import * as api from '../api.d.ts' */
/** @import {Gestures, Markers, Period, Scale} from './chart.js' */
/** @import {Attrs, Child, Tag} from './dom.js' */
/** @import {Loader} from './node.js' */

/**
 * @typedef {object} Steps
 * @property {number} start of the first step, in milliseconds since 1970
 * @property {number} step its length in milliseconds
 * @property {number[]} means the height of the curve in each step
 * @property {boolean} isCurrent is false while the answer for an earlier period stands in.
 * @property {api.Time} first_time
 * @property {api.Time} last_time
 */

/**
 * A timeline is the node's answer for a recording that has messages, with the period that is shown.
 * @typedef {Omit<api.Timeline, 'from'> & Steps & Period} Timeline
 */

export const maxShortMillis = 10_000; // Up to this length, a period has steps below a second.
const axisHeight = 26;
const maxShades = 20; // A shade is a band across the plot that marks an event. More of them would hide the curve.

/** @type {Loader<api.Timeline>} */
const load = loader();

/**
 * Returns the timeline of a recording, or a placeholder to show instead.
 * @param {string} recording
 * @param {Period | null} zoom is null for the whole recording.
 * @param {api.Recording} [info]
 * @returns {{data?: Timeline, placeholder?: Tag}}
 */
export function loadTimeline(recording, zoom, info) {
  const query = queryOf({recording, steps: wantedSteps(zoom), from: zoom && iso(zoom.from), to: zoom && iso(zoom.to)});
  const {data, error, url} = load(`timeline?${query}`, maxAgeOf(zoom, info));
  if (error) return {placeholder: note('bad', sentence(`The timeline cannot be loaded: ${error}`))};
  // The name in the answer cannot be compared, because a request for a date gets the name of a session.
  const loadedRecording = new URLSearchParams(url?.split('?')[1]).get('recording');
  if (!data || loadedRecording !== recording) return {placeholder: empty('The timeline is loading.')};
  const {first_time, last_time} = data;
  if (!first_time || !last_time) return {placeholder: empty('The recording has no message yet.')};

  const start = millis(data.from);
  const step = data.step_seconds * 1000;
  const end = 1000 * (unixSecond(last_time) + 1);
  const period = zoom ?? {from: Math.min(start, end - 1000), to: end};
  // A step of up to a second shows its count. A longer one shows messages per second, of the part that is covered:
  // the recording or the zoom may end within it.
  const means = data.messages.map((messages, i) => {
    if (step <= 1000) return messages;
    const covered = clamp(Math.min(end, period.to) - start - i * step, 1000, step);
    return (1000 * messages) / covered;
  });
  return {data: {...data, first_time, last_time, start, step, means, isCurrent: url === `timeline?${query}`, ...period}};
}

/** @param {Period | null} zoom */
function wantedSteps(zoom) {
  // For a short period, the node rounds the length of a step up to a power of ten, so more steps must be requested.
  const isShort = zoom && zoom.to - zoom.from <= maxShortMillis;
  return isShort ? clamp(Math.round(chartWidth()), 400, 2000) : Math.round(chartWidth() / 3);
}

/**
 * Returns after how many milliseconds the timeline is loaded again. A past period rarely changes, and is loaded less often,
 * because the node may have to read all its messages.
 * @param {Period | null} zoom
 * @param {api.Recording} [info]
 */
function maxAgeOf(zoom, info) {
  const isPast = zoom && info?.last_time && zoom.to < Date.parse(info.last_time) - 60_000;
  if (isPast) return 30_000;
  return info?.state === 'live' ? liveMaxAge : 5000;
}

/**
 * A hole that the capture still waits for is shown as an open gap.
 * @param {api.Event} event
 */
export const eventClass = event => (event.awaited ? 'gap' : event.kind);

/** @type {(events: api.Event[]) => string} The node's count "missing" includes the open gaps. */
export const lackingWord = events => (events.some(event => event.awaited) ? 'lost or still requested' : 'lost');

/**
 * Messages that retention has deleted (pruned) share the lane of the holes.
 * @type {(kind: string) => string}
 */
const laneOf = kind => (kind === 'pruned' ? 'hole' : kind);

/**
 * Draws the whole chart: the time axis, the plot and the lanes.
 * @param {Timeline} data
 * @param {Gestures & Markers & {attrs: Attrs, isLow?: boolean}} options A low timeline has no empty lanes.
 */
export function timeline(data, {isLow, ...options}) {
  const plotHeight = isLow ? 110 : 210;
  const lanes = ['hole', 'repair', 'restart'].filter(name => !isLow || data.events.some(event => laneOf(event.kind) === name));
  if (data.lines.late.length > 0) lanes.push('late');
  return frame(
    data,
    {
      ...options,
      height: top + plotHeight + axisHeight + lanes.length * laneHeight,
      plotHeight,
      draw: scale => [
        timeAxis(data, scale, top + plotHeight),
        plot(data, scale, plotHeight),
        marks(data, scale, lanes, plotHeight),
      ],
      caption: time => (time === null ? legend(data) : readout(data, time)),
    },
    data.fault && note('bad', sentence(`A part is not shown: ${data.fault}`)),
  );
}

let isLogarithmic = false;

/** Switches the axis of all timelines. On a linear axis, a single burst flattens the rest of a day. */
export function axisButton() {
  const toggle = () => {
    isLogarithmic = !isLogarithmic;
    redraw();
  };
  return button('Log scale', toggle, {'aria-pressed': String(isLogarithmic), title: 'Use a logarithmic axis'});
}

/**
 * An axis has ticks, and gives each rate its share of the height.
 * @typedef {{ticks: number[], share: (rate: number) => number}} Axis
 */

/**
 * @param {number} most
 * @returns {Axis}
 */
function linearAxis(most) {
  const interval = roundStep(most / 4);
  const intervals = Math.ceil(most / interval);
  const ticks = Array.from({length: intervals + 1}, (_, i) => i * interval);
  return {ticks, share: rate => rate / (intervals * interval)};
}

/**
 * The part from 0 to 1 is linear, so that silence has a place.
 * @param {number} most
 * @returns {Axis}
 */
function logarithmicAxis(most) {
  const intervals = Math.ceil(Math.log10(most)) + 1;
  const powers = Array.from({length: intervals}, (_, i) => 10 ** i);
  return {ticks: [0, ...powers], share: rate => (rate < 1 ? rate : 1 + Math.log10(rate)) / intervals};
}

/** @type {(data: Timeline, i: number) => number} */
const stepStart = (data, i) => data.start + i * data.step;

/**
 * @param {Timeline} data
 * @param {Scale} scale
 * @param {number} plotHeight
 */
function plot(data, {x, width}, plotHeight) {
  const most = Math.max(4, ...data.peak); // The linear axis has about four intervals, each of at least one message.
  const {ticks, share} = isLogarithmic ? logarithmicAxis(most) : linearAxis(most);
  /** @type {(rate: number) => string} */
  const y = rate => (top + plotHeight * (1 - share(rate))).toFixed(1);
  /** @param {number[]} rates become an SVG path with one level stair for each step. */
  const staircase = rates => {
    const stairs = rates.map((rate, i) => `V${y(rate)}H${x(stepStart(data, i + 1)).toFixed(1)}`);
    return `M${x(data.start)},${y(0)}${stairs.join('')}V${y(0)}`;
  };
  const mean = staircase(data.means);
  return h(
    'g',
    null,
    ticks.map(rate => gridLine(compact(rate), y(rate), width)),
    data.step_seconds > 1 && h('path.peak', {d: staircase(data.peak)}),
    h('path.area', {d: mean}),
    h('path.curve', {d: mean}),
  );
}

/** @typedef {Period & {lane: string, classes: string}} Mark */

/**
 * Returns a mark for each step that has a count.
 * @param {Timeline} data
 * @param {string} kind
 * @param {number[]} counts
 * @returns {Mark[]}
 */
function marksOfSteps(data, kind, counts) {
  return counts.flatMap((n, i) =>
    n > 0 ? [{lane: kind, classes: kind, from: stepStart(data, i), to: stepStart(data, i + 1)}] : [],
  );
}

/**
 * Draws the events in their lanes, and shades the plot above all but the repairs.
 * @param {Timeline} data
 * @param {Scale} scale
 * @param {string[]} lanes
 * @param {number} plotHeight
 */
function marks(data, {x, width}, lanes, plotHeight) {
  /** @type {Mark[]} */
  const events = [
    ...data.events.map(e => ({lane: laneOf(e.kind), classes: eventClass(e), from: millis(e.from), to: millis(e.to)})),
    ...data.lines.late.map(span => ({lane: 'late', classes: 'late', from: millis(span.from), to: millis(span.to)})),
  ];
  // If the node has omitted events, the holes and repairs are also marked from the counts of the steps, which are complete.
  const steps =
    data.omitted_events > 0 ? [...marksOfSteps(data, 'hole', data.missing), ...marksOfSteps(data, 'repair', data.repaired)] : [];
  const visible = [...steps, ...events].filter(mark => lanes.includes(mark.lane) && mark.to >= data.from && mark.from < data.to);
  const hasShades = events.filter(mark => mark.lane !== 'repair').length <= maxShades;

  /** @type {(name: string) => number} */
  const laneY = name => top + plotHeight + axisHeight + laneHeight * lanes.indexOf(name);
  /** @type {(mark: Mark) => Child} */
  const drawMark = mark => {
    const edges = [x(mark.from), x(mark.to)];
    const isShaded = hasShades && mark.lane !== 'repair';
    return [laneMark(mark.classes, edges, laneY(mark.lane)), isShaded && band(`${mark.classes} shade`, edges, top, plotHeight)];
  };
  const backgrounds = lanes.map(name => lane(name === 'late' ? 'late line' : `${name}s`, laneY(name), width));
  return h('g', null, backgrounds, visible.map(drawMark));
}

/** @type {(data: Timeline) => string} the time in which a peak was counted: a step, but at most a second */
export const stepName = data => (data.step_seconds < 1 ? duration(data.step_seconds) : 'second');

/** @param {Timeline} data */
function legend(data) {
  if (data.step_seconds <= 1) return h('span.key.mean', null, `Messages in each ${stepName(data)}`);
  return [
    h('span.key.mean', null, `Messages/s, mean of ${duration(data.step_seconds)}`),
    h('span.key.peak', null, 'Busiest second'),
  ];
}

/**
 * Describes the step below the pointer.
 * @param {Timeline} data
 * @param {number} time
 */
function readout(data, time) {
  const i = Math.floor((time - data.start) / data.step);
  const start = stepStart(data, i);
  const mean = data.means[i] ?? 0;
  const peak = data.peak[i] ?? 0;
  return [
    h('strong', null, `${date(start)} ${brief(start)}`),
    h('span', null, data.step_seconds < 1 ? `${count(mean, 'message')} in ${stepName(data)}` : `${number(mean)} messages/s`),
    data.step_seconds > 1 && h('span', null, `${number(peak)} in the busiest second of ${duration(data.step_seconds)}`),
    data.repaired[i] > 0 && h('span', null, `${count(data.repaired[i], 'message')} repaired`),
    data.missing[i] > 0 && h('span.bad', null, `${count(data.missing[i], 'message')} ${lackingWord(data.events)}`),
  ];
}
