// This module draws the SVG charts. Times are milliseconds since 1970.
import {h, button, clamp, clock, compact, count, date, dateTime, duration, empty, iso, note, number, sentence} from './dom.js';
import {loader, redraw} from './node.js';
import {awaited} from './health.js';

const left = 58, top = 10, plotHeight = 210, laneHeight = 18, lanesTop = top + plotHeight + 26;
const lanes = ['hole', 'repair', 'restart'], height = lanesTop + lanes.length * laneHeight;
const maxShades = 20; // More of them would hide the curve.
const tickSeconds = [1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, 86400];

// The pointer is a time, and so is the start of a drag. Both are null if there is none.
export const pointer = {time: null, dragFrom: null};

export function sparkline(rates = []) {
  const most = 1.15 * Math.max(1, ...rates), width = Math.max(10, rates.length - 1), first = width + 1 - rates.length;
  const points = rates.map((rate, i) => `${first + i},${(20 - 20 * rate / most).toFixed(1)}`).join(' ');
  return h('svg.spark', {viewBox: `0 0 ${width} 21`, preserveAspectRatio: 'none', 'aria-hidden': true},
    h('path.grid', {d: `M0,20H${width}`}),
    rates.length > 1 && [h('path.area', {d: `M${first},20 ${points} V20`}), h('path.curve', {d: `M${points}`})]);
}

// The width follows from the padding of the page and of a card in the style sheet.
const chartWidth = () => Math.max(240, document.querySelector('main')?.clientWidth - 34 || 0);
const load = loader();

// loadTimeline returns the data of a recording, or a placeholder to show instead. Without a zoom, it loads everything.
export function loadTimeline(recording, zoom, info) {
  const query = {recording, steps: Math.round(chartWidth() / 3), ...zoom && {from: iso(zoom.from), to: iso(zoom.to)}};
  const {data, error} = load(`timeline?${new URLSearchParams(query)}`, info?.state === 'live' ? 1900 : 5000);
  if (error) return {placeholder: note('bad', sentence(`The timeline cannot be loaded: ${error}`))};
  if (data?.recording !== recording) return {placeholder: empty('The timeline is loading.')};
  if (!data.first_time) return {placeholder: empty('The recording has no message yet.')};
  const start = Date.parse(data.from), step = data.step_seconds * 1000;
  const end = 1000 * Math.floor(Date.parse(data.last_time) / 1000 + 1);
  // The recording or the zoom may end within a step.
  const means = data.messages.map((n, i) => 1000 * n / clamp(Math.min(end, zoom?.to ?? end) - start - i * step, 1000, step));
  return {data: {...data, start, step, means, info, ...zoom ?? {from: Math.min(start, end - 1000), to: end}}};
}

// eventClass tells an open gap from a lost range. Only a live recording has open gaps.
export function eventClass({info}, e) {
  const unexplained = e.kind === 'hole' && e.detail === 'not_captured' && info?.state === 'live';
  return unexplained && (awaited(info) || BigInt(e.first_seq) >= BigInt(info.durable_seq)) ? 'gap' : e.kind;
}

// timeline draws data.from..data.to. It calls ondrag(from, to) and onpick(time); attrs are for the focusable element.
export function timeline(data, {ondrag, onpick, position, attrs}) {
  const width = chartWidth(), perPixel = (data.to - data.from) / (width - left);
  const x = time => clamp(left + (time - data.from) / perPixel, left, width);
  const timeAt = e => clamp(data.from + (e.clientX - e.currentTarget.getBoundingClientRect().left - left) * perPixel,
    data.from, data.to - 1);
  const point = (time, dragFrom) => { Object.assign(pointer, {time, dragFrom}); redraw(); };
  const handlers = {
    onpointerdown: e => {
      if (e.button !== 0) return;
      e.currentTarget.setPointerCapture(e.pointerId);
      point(timeAt(e), timeAt(e));
    },
    onpointermove: e => point(timeAt(e), pointer.dragFrom),
    onpointerleave: e => e.pointerType === 'touch' || point(null, null), // A finger leaves its readout behind.
    onpointercancel: () => point(null, null),
    onpointerup: e => {
      const from = pointer.dragFrom, to = timeAt(e);
      point(to, null);
      if (from !== null && ondrag && Math.abs(to - from) > 6 * perPixel) ondrag(Math.min(from, to), Math.max(from, to));
      else if (from !== null) onpick?.(to);
    },
  };
  const pointing = pointer.time >= data.from && pointer.time < data.to;
  const rule = (name, time) => h(`path.${name}`, {d: `M${x(time)},${top}V${height}`});
  return h('div.chart', null,
    h('svg', {viewBox: `0 0 ${width} ${height}`, tabindex: 0, ...handlers, ...attrs},
      timeAxis(data, x, width), rates(data, x, width), marks(data, x, width),
      ondrag && pointer.dragFrom !== null && band('selection', [x(pointer.dragFrom), x(pointer.time)], top, height - top),
      position && [band('played', [left, x(position)], top, plotHeight), rule('position', position),
        h('circle.position', {cx: x(position), cy: top, r: 5})],
      pointing && rule('pointer', pointer.time)),
    h('p.readout', null, pointing ? readout(data) : legend(data)),
    data.fault && note('bad', sentence(`A part is not shown: ${data.fault}`)));
}

// band is at least 3 pixels wide, so that a loss of one message shows in a whole day.
function band(name, [a, b], y, height) {
  const width = Math.max(3, Math.abs(b - a));
  return h('rect', {class: name, x: (a + b - width) / 2, y, width, height});
}

function timeAxis({from, to}, x, width) {
  const least = (to - from) / 1000 / ((width - left) / 70), offset = new Date(from).getTimezoneOffset() * 60000;
  const every = 1000 * (tickSeconds.find(s => s >= least) ?? Math.ceil(least / 86400) * 86400), ticks = [];
  for (let time = Math.ceil((from - offset) / every) * every + offset; time < to; time += every) {
    const text = clock(time) === '00:00:00' || every >= 864e5 ? date(time).slice(5) : clock(time, every < 60000 ? 8 : 5);
    ticks.push(h('path.grid', {d: `M${x(time)},${top + plotHeight}v5`}),
      x(time) < width - 28 && h('text.middle', {x: x(time), y: top + plotHeight + 18}, text));
  }
  return h('g', null, ticks);
}

let isLogarithmic = false;

// axisButton switches the axis of all timelines. On a linear one, a single burst flattens the rest of a day.
export const axisButton = () => button('Log scale', () => {
  isLogarithmic = !isLogarithmic;
  redraw();
}, {'aria-pressed': String(isLogarithmic), title: 'Use a logarithmic axis'});

// An axis has ticks, and gives each rate its share of the height.
function linearAxis(most) {
  const power = 10 ** Math.floor(Math.log10(most / 4));
  const every = power * [1, 2, 5, 10].find(n => 4 * n * power >= most), lines = Math.ceil(most / every);
  return {ticks: Array.from({length: lines + 1}, (_, i) => i * every), share: rate => rate / (lines * every)};
}

// The part from 0 to 1 is linear, so that silence has a place.
function logarithmicAxis(most) {
  const lines = Math.ceil(Math.log10(most)) + 1;
  const share = rate => (rate < 1 ? rate : 1 + Math.log10(rate)) / lines;
  return {ticks: [0, ...Array.from({length: lines}, (_, i) => 10 ** i)], share};
}

function rates(data, x, width) {
  const {ticks, share} = (isLogarithmic ? logarithmicAxis : linearAxis)(Math.max(4, ...data.peak));
  const y = rate => (top + plotHeight * (1 - share(rate))).toFixed(1);
  const steps = values => `M${x(data.start)},${y(0)}` +
    values.map((n, i) => `V${y(n)}H${x(data.start + (i + 1) * data.step).toFixed(1)}`).join('') + `V${y(0)}`;
  const mean = steps(data.means);
  return h('g', null,
    ticks.map(rate => [h('path.grid', {d: `M${left},${y(rate)}H${width}`}),
      h('text', {x: left - 8, y: y(rate), dy: 4}, compact(rate))]),
    data.step_seconds > 1 && h('path.peak', {d: steps(data.peak)}), h('path.area', {d: mean}), h('path.curve', {d: mean}));
}

// marks draws the events. If some are omitted, it adds the counts of each step, which are complete.
function marks(data, x, width) {
  const laneY = kind => lanesTop + laneHeight * Math.max(0, lanes.indexOf(kind));
  const ofSteps = (kind, counts) => counts.flatMap((n, i) =>
    n ? [{kind, from: data.start + i * data.step, to: data.start + (i + 1) * data.step}] : []);
  const steps = data.omitted_events ? [...ofSteps('hole', data.missing), ...ofSteps('repair', data.repaired)] : [];
  const isShaded = data.events.filter(e => e.kind !== 'repair').length <= maxShades;
  return h('g', null,
    lanes.map(kind => [band('lane', [left, width], laneY(kind) + 2, laneHeight - 4),
      h('text', {x: left - 8, y: laneY(kind) + 13}, `${kind}s`)]),
    [...steps, ...data.events].filter(e => new Date(e.to) >= data.from && new Date(e.from) < data.to).map(e => {
      const span = [x(new Date(e.from)), x(new Date(e.to))], name = eventClass(data, e);
      return [band(name, span, laneY(e.kind) + 2, laneHeight - 4),
        isShaded && e.kind !== 'repair' && band(`${name} shade`, span, top, plotHeight)];
    }));
}

const legend = data => [
  h('span.key.mean', null,
    data.step_seconds > 1 ? `Messages/s, mean of ${duration(data.step_seconds)}` : 'Messages in each second'),
  data.step_seconds > 1 && h('span.key.peak', null, 'Busiest second')];

function readout(data) {
  const i = Math.floor((pointer.time - data.start) / data.step), long = data.step_seconds > 1;
  return [h('strong', null, dateTime(data.start + i * data.step)),
    h('span', null, `${number(data.means[i] ?? 0)} messages/s`),
    long && h('span', null, `${number(data.peak[i] ?? 0)} in the busiest second of ${duration(data.step_seconds)}`),
    data.repaired[i] > 0 && h('span', null, `${count(data.repaired[i], 'message')} repaired`),
    data.missing[i] > 0 && h('span.bad', null, `${count(data.missing[i], 'message')} missing`)];
}
