// This module draws the quality of the lines: as a chart for the view Day, and as a table for the view Moment.
import {h, card, clock, count, dateTime, delay, duration, empty, millis, note, number, percent, pill, sentence, sub, sum, table} from './dom.js';
import {href, leadsTo} from './node.js';
import {band, frame, lane, laneMark, left, pointer, timeAxis} from './chart.js';
import {paged} from './pages.js';

const titleHeight = 28, plotHeight = 96, panelHeight = titleHeight + plotHeight + 8, axisHeight = 22, laneHeight = 18;
const measures = [['lag', 'Lag behind the first line'], ['latency', 'Latency: arrival minus send time']];
const lateSpans = table('From', 'To', 'Line', '#Duration', '#Median lag', '#Maximum lag');

const colour = i => `line-${i % 4}`;
const measuresOf = ({lines}) => measures.filter(([name]) => lines.some(line => line.total[name]));
const stepStart = (lines, i) => millis(lines.from) + 1000 * i * lines.step_seconds;
const spread = s => `${delay(s.median_seconds)}, at most ${delay(s.max_seconds)}`;

// linesCard draws the lines on the time axis of a timeline. A click on a late span leads to the place targetOf(span).
export function linesCard(data, handlers, targetOf) {
  const {lines, late, omitted_late: omitted, fault} = data.lines, shown = measuresOf(data.lines);
  if (!lines.length) return null;
  const axisY = shown.length * panelHeight - 8, lanesY = shown.length ? axisY + axisHeight + 4 : 0;
  const draw = scale => [
    shown.map((measure, i) => panel(data.lines, measure, scale, i * panelHeight)),
    shown.length > 0 && timeAxis(data, scale, axisY),
    lines.map((line, i) => losses(data.lines, line, scale, lanesY + i * laneHeight))];
  const caption = pointing => pointing ? readout(data.lines) : legend(data.lines);
  const attrs = {tabindex: null, role: 'img', 'aria-label': 'Lag, latency and losses of the lines'};
  return card('Lines', omitted > 0 ? sub(`Zoom in to see ${count(omitted, 'more late span')}.`)
    : lines.length > 1 && !late.length && !fault && sub('No line was late in this period.'),
    fault && note('bad', sentence(`A part is not shown: ${fault}`)),
    frame(data, {...handlers, attrs, draw, caption, height: lanesY + lines.length * laneHeight}),
    late.length > 0 && paged(`late ${data.recording} ${data.from} ${data.to}`, late,
      page => lateSpans.of(page.map(span => lateRow(span, targetOf(span))))));
}

const lateRow = (span, target) => lateSpans.row({key: `${span.line} ${span.from}`, ...leadsTo(target)},
  h('a', {href: href(target), title: 'Go to these seconds'}, dateTime(span.from)), clock(span.to), pill('warn', `${span.line} is late`),
  duration((millis(span.to) - millis(span.from)) / 1000), duration(span.lag.median_seconds), duration(span.lag.max_seconds));

// The axis is logarithmic beyond 1 µs, because microseconds and seconds occur in one day. A latency can be negative.
function decadeOf(seconds) {
  const micros = Math.abs(seconds) * 1e6;
  return Math.sign(seconds) * (micros < 1 ? micros : 1 + Math.log10(micros));
}
const secondsOf = decade => decade && Math.sign(decade) * 10 ** (Math.abs(decade) - 1) / 1e6;

function panel(lines, [name, title], {x, width}, panelY) {
  const decades = lines.lines.flatMap(line => line.steps).flatMap(({[name]: s}) => s ? [s.median_seconds, s.max_seconds] : []).map(decadeOf);
  const lowest = Math.floor(Math.min(...decades)), highest = Math.max(lowest + 1, Math.ceil(Math.max(...decades)));
  const top = panelY + titleHeight, y = decade => (top + plotHeight * (highest - decade) / (highest - lowest)).toFixed(1);
  const every = Math.ceil((highest - lowest) / 5);
  const ticks = Array.from({length: Math.floor((highest - lowest) / every) + 1}, (_, i) => lowest + i * every);
  const curve = (steps, field) => steps.map(({[name]: s}, i) => !s ? '' :
    `${steps[i - 1]?.[name] ? 'V' : `M${x(stepStart(lines, i))},`}${y(decadeOf(s[field]))}H${x(stepStart(lines, i + 1)).toFixed(1)}`).join('');
  return h('g', null,
    h('text.title', {x: left, y: panelY + 16}, title),
    ticks.map(decade => [h('path.grid', {d: `M${left},${y(decade)}H${width}`}),
      h('text', {x: left - 8, y: y(decade), dy: 4}, decade ? duration(secondsOf(decade)) : '0')]),
    name === 'lag' && lines.late.map(span => band('late shade', [x(millis(span.from)), x(millis(span.to))], top, plotHeight)),
    lines.lines.map((line, i) => [h('path.maximum', {class: colour(i), d: curve(line.steps, 'max_seconds')}),
      h('path.median', {class: colour(i), d: curve(line.steps, 'median_seconds')})]));
}

const losses = (lines, line, {x, width}, y) => h('g', null, lane(`${line.line} missed`, y, width),
  line.steps.map((step, i) => step.lost > 0 && laneMark('warn', [x(stepStart(lines, i)), x(stepStart(lines, i + 1))], y)));

export const firstShare = ({lines}, line) => percent(line.total.first / Math.max(1, sum(lines, other => other.total.first)));

const legend = lines => [
  lines.lines.map((line, i) => h('span.key', {class: colour(i)}, `Line ${line.line}`,
    lines.lines.length > 1 && ` came first in ${firstShare(lines, line)}`, line.total.lost > 0 && `, missed ${count(line.total.lost, 'message')}`)),
  measuresOf(lines).length > 0 && h('span.sub', null, 'The strong curve is the median, and the faint one the maximum.')];

function readout(lines) {
  const i = Math.floor((pointer.time - millis(lines.from)) / 1000 / lines.step_seconds);
  const facts = s => [count(s.packets, 'packet'), s.lost && `${count(s.lost, 'message')} missed`,
    s.lag && `lag ${spread(s.lag)}`, s.latency && `latency ${spread(s.latency)}`].filter(Boolean).join(' · ');
  return [h('strong', null, dateTime(stepStart(lines, i))),
    lines.lines.map((line, n) => line.steps[i] && h('span.key', {class: colour(n)}, `${line.line}: ${facts(line.steps[i])}`))];
}

// secondsCard has a row for each second and line.
export function secondsCard(lines) {
  const title = 'The lines, second by second';
  if (!lines.lines.length) return card(title, null, empty('This period has no measurements. A running capture stores them up to 11 s later.'));
  const shown = measuresOf(lines).map(([name]) => name);
  const rows = table('Second', 'Line', '#Packets', '#Fastest', '#Missed', ...shown.flatMap(name => [`#Median ${name}`, `#Maximum ${name}`]));
  const row = (i, {line, steps: {[i]: s}}, n) => rows.row({class: n > 0 && 'same-second'},
    h('span', null, clock(stepStart(lines, i))), s.late ? pill('late', `${line} is late`) : line,
    number(s.packets), s.lag ? number(s.first) : '–', s.lost ? h('span.warn', null, number(s.lost)) : h('span.zero', null, 0),
    ...shown.flatMap(name => ['median_seconds', 'max_seconds'].map(field => s[name] ? delay(s[name][field]) : '–')));
  const steps = [...lines.lines[0].steps.keys()];
  return card(title, lines.step_seconds > 1 && sub(`Each row covers ${duration(lines.step_seconds)}.`),
    paged(`seconds ${lines.from} ${steps.length}`, steps,
      page => rows.of(page.map(i => lines.lines.map((line, n) => row(i, line, n))), {class: 'seconds'})),
    h('p.hint', null, lines.lines.map(line => line.group && `Line ${line.line} is ${line.group}. `), lines.fault && sentence(lines.fault)));
}
