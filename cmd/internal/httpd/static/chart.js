// This module has what all SVG charts over time share: the frame with its pointer, the time axis, and the marks.
// Times are milliseconds since 1970, and lengths are pixels.

import {h, mainWidth} from './dom.js';
import {clamp} from './format.js';
import {redraw} from './node.js';
import {brief, clock, date, dayMillis, offsetAt} from './time.js';

/** @import {Attrs, Child, PointEvent, Tag} from './dom.js' */

/** @typedef {{from: number, to: number}} Period */

/**
 * @typedef {object} Scale
 * @property {(time: number) => number} x returns the position of a time, within the plot.
 * @property {number} width
 */

/**
 * @typedef {object} Gestures
 * @property {(from: number, to: number) => void} [ondrag]
 * @property {(time: number, millisPerPixel: number) => void} [onpick] is called for a click.
 */

/**
 * @typedef {object} Markers
 * @property {number} [position] of a replay; the time before it is shaded.
 * @property {number} [moment] the time that the view Moment is about
 */

/**
 * @typedef {object} Content
 * @property {number} height
 * @property {number} [plotHeight] is needed for the markers.
 * @property {(scale: Scale) => Child} draw
 * @property {(pointedTime: number | null) => Child} caption
 * @property {Attrs} attrs of the element that gets the focus
 */

export const left = 58; // The labels of the vertical axis lie before this position.
export const top = 10;
export const laneHeight = 18;
const minDragPixels = 6;

/** All charts share the pointer, so that they mark the same time. */
export const pointer = {
  /** @type {number | null} the time below the pointer, or null outside the charts */
  time: null,
  /** @type {number | null} the time at which the button was pressed, while it is down */
  dragFrom: null,
};

/**
 * Returns the time of the pointer if it lies in the period.
 * @param {Period} period
 */
export function pointedTime({from, to}) {
  const {time} = pointer;
  return time !== null && time >= from && time < to ? time : null;
}

/** The 34 pixels are the padding of the page and of a card in the style sheet. */
export const chartWidth = () => Math.max(240, mainWidth() - 34);

/** @type {(label: string) => Attrs} the attributes of a chart that takes no keys */
export const imageAttrs = label => ({tabindex: null, role: 'img', 'aria-label': label});

/**
 * Draws a small curve without axes. The newest rate is at its right edge.
 * @param {number[]} rates
 */
export function sparkline(rates = []) {
  const most = 1.15 * Math.max(1, ...rates); // It leaves some room above the highest rate.
  // The curve is drawn in its own units, 1 for each rate and 20 for the height. The browser stretches it.
  const width = Math.max(10, rates.length - 1);
  const first = width + 1 - rates.length;
  const points = rates.map((rate, i) => `${first + i},${(20 - (20 * rate) / most).toFixed(1)}`).join(' ');
  return h(
    'svg.spark',
    {viewBox: `0 0 ${width} 21`, preserveAspectRatio: 'none', 'aria-hidden': true},
    h('path.grid', {d: `M0,20H${width}`}),
    rates.length > 1 && [h('path.area', {d: `M${first},20 ${points} V20`}), h('path.curve', {d: `M${points}`})],
  );
}

/**
 * Draws a chart of a period, with its caption below.
 * @param {Period} period
 * @param {Content & Gestures & Markers} options
 * @param {Child} [below]
 */
export function frame(period, {height, plotHeight = 0, draw, caption, attrs, ondrag, onpick, position, moment}, below) {
  const width = chartWidth();
  const perPixel = (period.to - period.from) / (width - left);
  const pointed = pointedTime(period);

  /** @type {Scale['x']} */
  const x = time => clamp(left + (time - period.from) / perPixel, left, width);
  /** @type {(name: string, time: number, bottom: number) => Tag} */
  const rule = (name, time, bottom) => h(`path.${name}`, {d: `M${x(time)},${top}V${bottom}`});
  /** @type {(time: number, bottom: number) => Child} */
  const pin = (time, bottom) => [rule('position', time, bottom), h('circle.position', {cx: x(time), cy: top, r: 5})];

  const {dragFrom, time: dragTo} = pointer;
  const isDragging = ondrag && dragFrom !== null && dragTo !== null;
  const svg = h(
    'svg',
    {viewBox: `0 0 ${width} ${height}`, tabindex: 0, ...pointerHandlers(period, perPixel, {ondrag, onpick}), ...attrs},
    draw({x, width}),
    isDragging && band('selection', [x(dragFrom), x(dragTo)], top, height - top),
    position !== undefined && [band('played', [left, x(position)], top, plotHeight), pin(position, height)],
    moment !== undefined && pin(moment, top + plotHeight + 4),
    pointed !== null && rule('pointer', pointed, height),
  );
  return h('div.chart', null, svg, h('p.readout', null, caption(pointed)), below);
}

/**
 * @param {number | null} time
 * @param {number | null} dragFrom
 */
function movePointer(time, dragFrom) {
  pointer.time = time;
  pointer.dragFrom = dragFrom;
  redraw();
}

/**
 * @param {Period} period
 * @param {number} perPixel
 * @param {Gestures} gestures
 * @returns {Record<string, (event: PointEvent) => void>}
 */
function pointerHandlers({from, to}, perPixel, {ondrag, onpick}) {
  /** @param {PointEvent} event */
  const timeAt = event => {
    const pixels = event.clientX - event.currentTarget.getBoundingClientRect().left - left;
    return clamp(from + pixels * perPixel, from, to - perPixel);
  };
  return {
    onpointerdown: event => {
      const isMainButton = event.button === 0;
      if (!isMainButton) return;
      event.currentTarget.setPointerCapture(event.pointerId);
      movePointer(timeAt(event), timeAt(event));
    },
    onpointermove: event => movePointer(timeAt(event), pointer.dragFrom),
    onpointerleave: event => {
      // A finger covers the chart, so its readout stays after it has left.
      if (event.pointerType !== 'touch') movePointer(null, null);
    },
    onpointercancel: () => movePointer(null, null),
    onpointerup: event => {
      const pressed = pointer.dragFrom;
      const released = timeAt(event);
      movePointer(released, null);
      if (pressed === null) return;
      const isDrag = Math.abs(released - pressed) > minDragPixels * perPixel;
      if (isDrag && ondrag) ondrag(Math.min(pressed, released), Math.max(pressed, released));
      else onpick?.(released, perPixel);
    },
  };
}

/**
 * Draws a rectangle between two positions. It is at least 3 pixels wide, so that a loss of one message shows in a whole day.
 * @param {string} classes
 * @param {number[]} edges
 * @param {number} y
 * @param {number} height
 */
export function band(classes, [a, b], y, height) {
  const width = Math.max(3, Math.abs(b - a));
  return h('rect', {class: classes, x: (a + b - width) / 2, y, width, height});
}

/** @type {(classes: string, edges: number[], y: number) => Tag} */
export const laneMark = (classes, edges, y) => band(classes, edges, y + 2, laneHeight - 4);

/**
 * Draws the background and the label of a lane, which is a row of marks below a plot.
 * @type {(label: string, y: number, width: number) => Child}
 */
export const lane = (label, y, width) => [laneMark('lane', [left, width], y), h('text', {x: left - 8, y: y + 13}, label)];

/**
 * Draws a horizontal line of the grid, with its label on the vertical axis.
 * @type {(label: string, y: string, width: number) => Child}
 */
export const gridLine = (label, y, width) => [
  h('path.grid', {d: `M${left},${y}H${width}`}),
  h('text', {x: left - 8, y, dy: 4}, label),
];

/**
 * Returns the smallest number of the series 1, 2, 5, 10, 20 … that is not below least.
 * @param {number} least
 */
export function roundStep(least) {
  const power = 10 ** Math.floor(Math.log10(least));
  return power * ([1, 2, 5].find(n => n * power >= least) ?? 10);
}

const hourMillis = 3_600_000;
const tickIntervals = [
  ...[0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 50, 100, 200, 500],
  ...[1, 2, 5, 10, 15, 30].map(seconds => 1000 * seconds),
  ...[1, 2, 5, 10, 15, 30].map(minutes => 60_000 * minutes),
  ...[1, 2, 3, 6, 12, 24].map(hours => hourMillis * hours),
];

/** @type {(interval: number) => number} A label with a fraction of a second is wider. */
const labelWidth = interval => (interval < 1000 ? 105 : 70);

/**
 * @param {number} time
 * @param {number} interval
 */
function tickLabel(time, interval) {
  const isMidnight = brief(time) === '00:00:00';
  if (isMidnight || interval >= dayMillis) return date(time).slice('YYYY-'.length);
  if (interval >= 60_000) return clock(time, 'HH:MM'.length);
  if (interval >= 1000) return clock(time);
  return clock(time, interval >= 1 ? 'HH:MM:SS.nnn'.length : 'HH:MM:SS.nnnn'.length);
}

/**
 * Puts the ticks at round times of the node's zone, as close together as their labels allow.
 * @param {Period} period
 * @param {Scale} scale
 * @param {number} y
 */
export function timeAxis({from, to}, {x, width}, y) {
  const perPixel = (to - from) / (width - left);
  const wholeDays = Math.ceil((labelWidth(dayMillis) * perPixel) / dayMillis) * dayMillis;
  const interval = tickIntervals.find(millis => millis >= labelWidth(millis) * perPixel) ?? wholeDays;
  const offset = offsetAt(from);
  const ticks = [];
  for (let n = Math.ceil((from + offset) / interval); n * interval - offset < to; n++) {
    const local = n * interval;
    // Daylight saving time may begin or end within the period. Ticks of an hour or less stay round anyway.
    const time = local - (interval > hourMillis ? offsetAt(local - offset) : offset);
    // A label is centred on its tick, so the right edge would cut off one that is too near.
    const hasRoom = x(time) < width - 0.4 * labelWidth(interval);
    ticks.push(h('path.grid', {d: `M${x(time)},${y}v5`}));
    if (hasRoom) ticks.push(h('text.middle', {x: x(time), y: y + 18}, tickLabel(time, interval)));
  }
  return h('g', null, ticks);
}
