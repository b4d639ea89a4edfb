// This module draws the bid, the ask and the trades of a symbol during the period of a moment.
import {h, clock, millis, number} from './dom.js';
import {band, frame, left, pointer, timeAxis} from './chart.js';
import {dollars} from './book.js';

const top = 10, plotHeight = 150, axisHeight = 24;

export function pricesChart(moment, handlers) {
  const period = {from: millis(moment.from), to: millis(moment.to)};
  const points = moment.prices.map((p, i) => ({...p, from: millis(p.time), to: millis(moment.prices[i + 1]?.time ?? moment.to)}));
  const prices = points.flatMap(p => [p.bid, p.ask, p.trades]).flatMap(r => [r.low, r.high]).filter(price => price != null);
  if (!prices.length) return null;
  const ticks = ticksOf(Math.min(...prices), Math.max(...prices));
  const y = price => (top + plotHeight * (ticks.at(-1) - price) / (ticks.at(-1) - ticks[0])).toFixed(1);
  const degraded = points.filter(p => p.degraded);
  const draw = ({x, width}) => {
    const extremes = (p, r) => r.high != null ? `M${x(p.from)},${y(r.low)}V${y(r.high)}` : '';
    // An empty side of the book interrupts its curve.
    const curve = side => points.map(({[side]: r, ...p}, i) => extremes(p, r) +
      (r.last != null ? `M${x(p.from)},${y(points[i - 1]?.[side].last ?? r.last)}V${y(r.last)}H${x(p.to)}` : '')).join('');
    return [timeAxis(period, {x, width}, top + plotHeight),
      ticks.map(price => [h('path.grid', {d: `M${left},${y(price)}H${width}`}), h('text', {x: left - 8, y: y(price), dy: 4}, dollars(price))]),
      degraded.length > 0 && band('late shade', [x(degraded[0].from), x(degraded.at(-1).to)], top, plotHeight),
      h('path.quote.bid', {d: curve('bid')}), h('path.quote.ask', {d: curve('ask')}),
      h('path.trade', {d: points.map(p => extremes(p, p.trades)).join('')})];
  };
  const caption = pointing => {
    const p = pointing && points.findLast(p => p.from <= pointer.time), price = r => r.last != null ? ` ${dollars(r.last)}` : ' –';
    return [h('strong', null, moment.symbol, p && ` since ${clock(p.time, 15)}`),
      h('span.key.bid', null, 'Bid', p && price(p.bid)), h('span.key.ask', null, 'Ask', p && price(p.ask)),
      h('span.key.trade', null, 'Trades', p && price(p.trades), p?.volume > 0 && `, size ${number(p.volume)}`),
      degraded.length > 0 && h('span.key.warn', null, "In the shaded time, the prices may differ from the venue's")];
  };
  return frame(period, {...handlers, moment: millis(moment.at), height: top + plotHeight + axisHeight, plotHeight, draw, caption,
    attrs: {tabindex: null, role: 'img', 'aria-label': `Bid, ask and trades of ${moment.symbol}`}});
}

// ticksOf returns round prices that enclose a range.
function ticksOf(low, high) {
  const least = Math.max((high - low) / 5, Math.min(Math.abs(high) / 1e4 || 0.01, 0.01)), power = 10 ** Math.floor(Math.log10(least));
  const every = power * [1, 2, 5, 10].find(n => n * power >= least);
  const first = Math.floor(low / every - 0.1), last = Math.ceil(high / every + 0.1);
  return Array.from({length: last - first + 1}, (_, i) => (first + i) * every);
}
