// This module draws the bid, the ask and the trades of a symbol in the view Moment.
// The node sends points in time. One may stand for many messages, so it has a lowest, a highest and a last price.

import {band, frame, gridLine, imageAttrs, roundStep, timeAxis, top} from './chart.js';
import {h} from './dom.js';
import {dollars, number} from './format.js';
import {clock, millis} from './time.js';

/** @import * as api from '../api.d.ts' */
/** @import {Gestures, Period, Scale} from './chart.js' */

/**
 * A point lasts until the next one.
 * @typedef {api.PricePoint & Period} Point
 */

const plotHeight = 150;
const axisHeight = 24;

/**
 * @param {api.Moment} moment
 * @param {Gestures} gestures
 */
export function pricesChart({symbol, prices = [], from, at, to}, gestures) {
  const period = {from: millis(from), to: millis(to)};
  const points = prices.map((point, i) => ({...point, from: millis(point.time), to: millis(prices.at(i + 1)?.time ?? to)}));
  const ranges = points.flatMap(point => [point.bid, point.ask, point.trades]);
  const extremes = ranges.flatMap(range => [range.low, range.high]).filter(price => price !== null);
  if (extremes.length === 0) return null;
  const ticks = ticksOf(Math.min(...extremes), Math.max(...extremes));
  return frame(period, {
    ...gestures,
    moment: millis(at),
    height: top + plotHeight + axisHeight,
    plotHeight,
    draw: scale => [timeAxis(period, scale, top + plotHeight), plot(points, ticks, scale)],
    caption: time => caption(symbol, points, time),
    attrs: imageAttrs(`Bid, ask and trades of ${symbol}`),
  });
}

/**
 * Returns round prices that enclose a range.
 * @param {number} low
 * @param {number} high
 */
function ticksOf(low, high) {
  // The axis of a constant price needs a height too: a cent, or less for a small price.
  const leastInterval = high === 0 ? 0.01 : Math.min(Math.abs(high) / 1e4, 0.01);
  const interval = roundStep(Math.max((high - low) / 5, leastInterval));
  // A tenth of an interval keeps the curves off the edges of the plot.
  const first = Math.floor(low / interval - 0.1);
  const last = Math.ceil(high / interval + 0.1);
  return Array.from({length: last - first + 1}, (_, i) => (first + i) * interval);
}

/**
 * @param {Point[]} points
 * @param {number[]} ticks
 * @param {Scale} scale
 */
function plot(points, ticks, {x, width}) {
  const lowest = ticks[0];
  const highest = ticks[ticks.length - 1];
  /** @type {(price: number) => string} */
  const y = price => (top + (plotHeight * (highest - price)) / (highest - lowest)).toFixed(1);
  /** @type {(point: Point, range: api.PriceRange) => string} a vertical line from the lowest price to the highest */
  const stroke = (point, {low, high}) => (low === null || high === null ? '' : `M${x(point.from)},${y(low)}V${y(high)}`);
  /** @param {'bid' | 'ask'} side Its curve is an SVG path of stairs: M jumps, V draws vertically, and H horizontally. */
  const curve = side => {
    const stairs = points.map((point, i) => {
      const {last} = point[side];
      if (last === null) return stroke(point, point[side]); // An empty side of the book interrupts its curve.
      const previous = points[i - 1]?.[side].last ?? last;
      return `${stroke(point, point[side])}M${x(point.from)},${y(previous)}V${y(last)}H${x(point.to)}`;
    });
    return stairs.join('');
  };
  // A book is degraded if it may differ from the venue's, for example after lost messages.
  const degraded = points.filter(point => point.degraded);
  return [
    ticks.map(price => gridLine(dollars(price), y(price), width)),
    degraded.length > 0 && band('late shade', [x(degraded[0].from), x(degraded[degraded.length - 1].to)], top, plotHeight),
    h('path.quote.bid', {d: curve('bid')}),
    h('path.quote.ask', {d: curve('ask')}),
    h('path.trade', {d: points.map(point => stroke(point, point.trades)).join('')}),
  ];
}

/**
 * Names the curves, and adds their prices at the pointer.
 * @param {string | undefined} symbol
 * @param {Point[]} points
 * @param {number | null} time
 */
function caption(symbol, points, time) {
  const pointed = time === null ? undefined : points.findLast(point => point.from <= time);
  /** @type {(range: api.PriceRange) => string} */
  const price = ({last}) => (last === null ? ' –' : ` ${dollars(last)}`);
  const volume = pointed && pointed.volume > 0 && `, size ${number(pointed.volume)}`;
  const isDegraded = points.some(point => point.degraded);
  return [
    h('strong', null, symbol, pointed && ` since ${clock(pointed.time, 'HH:MM:SS.nnnnnn'.length)}`),
    h('span.key.bid', null, 'Bid', pointed && price(pointed.bid)),
    h('span.key.ask', null, 'Ask', pointed && price(pointed.ask)),
    h('span.key.trade', null, 'Trades', pointed && price(pointed.trades), volume),
    isDegraded && h('span.key.warn', null, "In the shaded time, the prices may differ from the venue's"),
  ];
}
