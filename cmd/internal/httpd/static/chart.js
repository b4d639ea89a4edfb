// This module draws the SVG charts. Times are milliseconds since 1970.
import {h, brief, button, clamp, clock, compact, count, date, duration, empty, iso, millis, note, number, offsetAt,
  sentence} from './dom.js';
import {loader, redraw} from './node.js';

export const left = 58;
const top = 10, laneHeight = 18, axisHeight = 26;
const maxShades = 20; // More of them would hide the curve.
const tickMillis = [0.1, 0.2, 0.5, 1, 2, 5, 10, 20, 50, 100, 200, 500,
  ...[1, 2, 5, 10, 15, 30, 60, 120, 300, 600, 900, 1800, 3600, 7200, 10800, 21600, 43200, 86400].map(s => 1000 * s)];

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
  const isShort = zoom && zoom.to - zoom.from <= 10000; // Its steps are powers of ten, so it gets fewer than it requests.
  const steps = isShort ? clamp(Math.round(chartWidth()), 400, 2000) : Math.round(chartWidth() / 3);
  const query = {recording, steps, ...zoom && {from: iso(zoom.from), to: iso(zoom.to)}};
  // The node reads the messages of a short period, so a past one is rarely loaded again.
  const isPast = zoom?.to < Date.parse(info?.last_time) - 60000;
  const maxAge = isPast ? 30000 : info?.state === 'live' ? 1900 : 5000;
  const {data, error, url} = load(`timeline?${new URLSearchParams(query)}`, maxAge);
  if (error) return {placeholder: note('bad', sentence(`The timeline cannot be loaded: ${error}`))};
  const loaded = new URLSearchParams(url?.split('?')[1]).get('recording'); // The answer to a date has another name.
  if (loaded !== recording) return {placeholder: empty('The timeline is loading.')};
  if (!data.first_time) return {placeholder: empty('The recording has no message yet.')};
  const start = millis(data.from), step = data.step_seconds * 1000;
  const end = 1000 * Math.floor(Date.parse(data.last_time) / 1000 + 1);
  // A long step shows its mean for a second. The recording or the zoom may end within it.
  const means = step <= 1000 ? data.messages
    : data.messages.map((n, i) => 1000 * n / clamp(Math.min(end, zoom?.to ?? end) - start - i * step, 1000, step));
  return {data: {...data, start, step, means, ...zoom ?? {from: Math.min(start, end - 1000), to: end}}};
}

export const eventClass = e => e.awaited ? 'gap' : e.kind;

// timeline draws the messages and the events. Its options are those of frame. A low one has no empty lanes.
export function timeline(data, {isLow, ...options}) {
  const plotHeight = isLow ? 110 : 210;
  const isUsed = kind => kind === 'late' ? data.lines.late.length > 0 : !isLow || data.events.some(e => laneOf(e.kind) === kind);
  const lanes = ['hole', 'repair', 'restart', 'late'].filter(isUsed);
  const height = top + plotHeight + axisHeight + lanes.length * laneHeight;
  const draw = scale => [timeAxis(data, scale, top + plotHeight), rates(data, scale, plotHeight), marks(data, scale, lanes, plotHeight)];
  return frame(data, {...options, height, plotHeight, draw, caption: pointing => pointing ? readout(data) : legend(data)},
    data.fault && note('bad', sentence(`A part is not shown: ${data.fault}`)));
}

// frame is a chart of data.from..data.to. It calls ondrag(from, to) and onpick(time, millisecondsPerPixel).
// The attrs are for the focusable element. It marks a position, as of a replay, or a moment.
export function frame(data, {ondrag, onpick, position, moment, attrs, height, plotHeight, draw, caption}, ...below) {
  const width = chartWidth(), perPixel = (data.to - data.from) / (width - left);
  const x = time => clamp(left + (time - data.from) / perPixel, left, width);
  const timeAt = e => clamp(data.from + (e.clientX - e.currentTarget.getBoundingClientRect().left - left) * perPixel,
    data.from, data.to - perPixel);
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
      else if (from !== null) onpick?.(to, perPixel);
    },
  };
  const pointing = pointer.time >= data.from && pointer.time < data.to;
  const rule = (name, time, bottom = height) => h(`path.${name}`, {d: `M${x(time)},${top}V${bottom}`});
  const pin = (time, bottom) => [rule('position', time, bottom), h('circle.position', {cx: x(time), cy: top, r: 5})];
  return h('div.chart', null,
    h('svg', {viewBox: `0 0 ${width} ${height}`, tabindex: 0, ...handlers, ...attrs},
      draw({x, width}),
      ondrag && pointer.dragFrom !== null && band('selection', [x(pointer.dragFrom), x(pointer.time)], top, height - top),
      position && [band('played', [left, x(position)], top, plotHeight), pin(position)],
      moment && pin(moment, top + plotHeight + 4),
      pointing && rule('pointer', pointer.time)),
    h('p.readout', null, caption(pointing)), below);
}

// band is at least 3 pixels wide, so that a loss of one message shows in a whole day.
export function band(name, [a, b], y, height) {
  const width = Math.max(3, Math.abs(b - a));
  return h('rect', {class: name, x: (a + b - width) / 2, y, width, height});
}

// lane draws the background and the label of a row of marks.
export const lane = (label, y, width) =>
  [band('lane', [left, width], y + 2, laneHeight - 4), h('text', {x: left - 8, y: y + 13}, label)];
export const laneMark = (name, span, y) => band(name, span, y + 2, laneHeight - 4);

export function timeAxis({from, to}, {x, width}, y) {
  const perPixel = (to - from) / (width - left), offset = offsetAt(from), ticks = [];
  const widthOf = step => step < 1000 ? 105 : 70; // A label with a fraction is wider.
  const every = tickMillis.find(n => n >= widthOf(n) * perPixel) ?? Math.ceil(widthOf(864e5) * perPixel / 864e5) * 864e5;
  const length = every < 1 ? 13 : every < 1000 ? 12 : every < 60000 ? 8 : 5;
  for (let n = Math.ceil((from + offset) / every); n * every - offset < to; n++) {
    const unshifted = n * every - offset;
    const time = every > 36e5 ? n * every - offsetAt(unshifted) : unshifted; // Daylight saving time may begin or end.
    const text = brief(time) === '00:00:00' || every >= 864e5 ? date(time).slice(5) : clock(time, length);
    ticks.push(h('path.grid', {d: `M${x(time)},${y}v5`}),
      x(time) < width - 0.4 * widthOf(every) && h('text.middle', {x: x(time), y: y + 18}, text));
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

function rates(data, {x, width}, plotHeight) {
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

const laneOf = kind => kind === 'pruned' ? 'hole' : kind;

// marks draws the events. If some are omitted, it adds the counts of each step, which are complete.
function marks(data, {x, width}, lanes, plotHeight) {
  const laneY = kind => top + plotHeight + axisHeight + laneHeight * lanes.indexOf(laneOf(kind));
  const ofSteps = (kind, counts) => counts.flatMap((n, i) =>
    n ? [{kind, from: data.start + i * data.step, to: data.start + (i + 1) * data.step}] : []);
  const steps = data.omitted_events ? [...ofSteps('hole', data.missing), ...ofSteps('repair', data.repaired)] : [];
  const events = [...data.events, ...data.lines.late.map(span => ({...span, kind: 'late'}))];
  const isShaded = events.filter(e => e.kind !== 'repair').length <= maxShades;
  return h('g', null,
    lanes.map(kind => lane(kind === 'late' ? 'late line' : `${kind}s`, laneY(kind), width)),
    [...steps, ...events].filter(e => lanes.includes(laneOf(e.kind)) && millis(e.to) >= data.from && millis(e.from) < data.to).map(e => {
      const span = [x(millis(e.from)), x(millis(e.to))], name = eventClass(e);
      return [laneMark(name, span, laneY(e.kind)),
        isShaded && e.kind !== 'repair' && band(`${name} shade`, span, top, plotHeight)];
    }));
}

export const stepName = data => data.step_seconds < 1 ? duration(data.step_seconds) : 'second';

const legend = data => [
  h('span.key.mean', null,
    data.step_seconds > 1 ? `Messages/s, mean of ${duration(data.step_seconds)}` : `Messages in each ${stepName(data)}`),
  data.step_seconds > 1 && h('span.key.peak', null, 'Busiest second')];

function readout(data) {
  const i = Math.floor((pointer.time - data.start) / data.step), long = data.step_seconds > 1;
  const time = data.start + i * data.step, n = data.means[i] ?? 0;
  return [h('strong', null, `${date(time)} ${brief(time)}`),
    h('span', null, data.step_seconds < 1 ? `${count(n, 'message')} in ${stepName(data)}` : `${number(n)} messages/s`),
    long && h('span', null, `${number(data.peak[i] ?? 0)} in the busiest second of ${duration(data.step_seconds)}`),
    data.repaired[i] > 0 && h('span', null, `${count(data.repaired[i], 'message')} repaired`),
    data.missing[i] > 0 && h('span.bad', null, `${count(data.missing[i], 'message')} missing`)];
}
