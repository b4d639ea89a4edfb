// This module shows the quality of the lines, which are the redundant copies A and B of a feed:
// their lag behind each other, their latency, and their losses. The view Day gets a chart, and the view Moment a table.
// The node divides a period into steps of whole seconds, and gives a spread (a median and a maximum) for each step.
// A late span is a run of seconds in which one line lagged clearly behind the others.

import {band, frame, gridLine, imageAttrs, lane, laneHeight, laneMark, left, timeAxis} from './chart.js';
import {card, empty, h, note, pill, sub, table} from './dom.js';
import {count, delay, duration, number, percent, sentence, sum} from './format.js';
import {paged} from './pages.js';
import {href, leadsTo} from './place.js';
import {clock, dateTime, millis} from './time.js';

/** @import * as api from '../api.d.ts' */
/** @import {Gestures, Scale} from './chart.js' */
/** @import {Child} from './dom.js' */
/** @import {Target} from './place.js' */
/** @import {Timeline} from './timeline.js' */

/** @typedef {'lag' | 'latency'} Measure */

const titleHeight = 28;
const plotHeight = 96;
const panelSpacing = 8;
const panelHeight = titleHeight + plotHeight + panelSpacing;
const axisHeight = 26;

/** @type {Measure[]} */
const allMeasures = ['lag', 'latency'];
const titles = {lag: 'Lag behind the first line', latency: 'Latency: arrival minus send time'};
const lateTable = table('From', 'To', 'Line', '#Duration', '#Median lag', '#Maximum lag');

/** @type {(lineIndex: number) => string} */
const colour = lineIndex => `line-${lineIndex % 4}`; // The style sheet has four colours.

/** @type {(report: api.Lines) => Measure[]} the measures that at least one line has */
const measuresOf = report => allMeasures.filter(measure => report.lines.some(line => line.total[measure]));

/** @type {(report: api.Lines, i: number) => number} */
const stepStart = (report, i) => millis(report.from) + 1000 * i * report.step_seconds;

/**
 * Writes how often a line has delivered a packet first.
 * @param {api.Line[]} lines
 * @param {api.Line} line
 */
export function firstShare(lines, line) {
  const all = sum(lines, other => other.total.first);
  return percent(line.total.first / Math.max(1, all));
}

/**
 * Draws the lines on the time axis of a timeline: a panel for each measure, and a strip of losses for each line.
 * @param {Timeline} data
 * @param {Gestures} gestures
 * @param {(span: api.LateSpan) => Target} targetOf returns where a click on a late span leads.
 */
export function linesCard(data, gestures, targetOf) {
  const report = data.lines;
  if (report.lines.length === 0) return null;
  const measures = measuresOf(report);
  const axisY = measures.length * panelHeight - panelSpacing;
  const lanesY = measures.length > 0 ? axisY + axisHeight : 0;
  const chart = frame(data, {
    ...gestures,
    attrs: imageAttrs('Lag, latency and losses of the lines'),
    height: lanesY + report.lines.length * laneHeight,
    draw: scale => [
      measures.map((measure, i) => panel(report, measure, scale, i * panelHeight)),
      measures.length > 0 && timeAxis(data, scale, axisY),
      report.lines.map((line, i) => losses(report, line, scale, lanesY + i * laneHeight)),
    ],
    caption: time => (time === null ? legend(report) : readout(report, time)),
  });
  /** @type {(page: api.LateSpan[]) => Child} */
  const drawLate = page => lateTable.of(page.map(span => lateRow(span, targetOf(span))));
  return card(
    'Lines',
    lateRemark(report),
    report.fault && note('bad', sentence(`A part is not shown: ${report.fault}`)),
    chart,
    report.late.length > 0 && paged(`late ${data.recording} ${data.from} ${data.to}`, report.late, drawLate),
  );
}

/** @param {api.Lines} report */
function lateRemark({lines, late, omitted_late: omitted, fault}) {
  if (omitted > 0) return sub(`Zoom in to see ${count(omitted, 'more late span')}.`);
  const wereAllOnTime = lines.length > 1 && late.length === 0 && !fault;
  return wereAllOnTime && sub('No line was late in this period.');
}

/**
 * @param {api.LateSpan} span
 * @param {Target} target
 */
function lateRow({line, from, to, lag}, target) {
  return lateTable.row(
    {key: `${line} ${from}`, ...leadsTo(target)},
    h('a', {href: href(target), title: 'Go to these seconds'}, dateTime(from)),
    clock(to),
    pill('warn', `${line} is late`),
    duration((millis(to) - millis(from)) / 1000),
    duration(lag.median_seconds),
    duration(lag.max_seconds),
  );
}

/**
 * Returns the place of a duration on the vertical axis: 1 for 1 µs, 2 for 10 µs, and so on. The axis is logarithmic
 * because microseconds and seconds occur in one day. Below 1 µs it is linear, because a latency can be 0 or negative.
 * @param {number} seconds
 */
function decadeOf(seconds) {
  const micros = Math.abs(seconds) * 1e6;
  return Math.sign(seconds) * (micros < 1 ? micros : 1 + Math.log10(micros));
}

/** @type {(decade: number) => string} */
const decadeLabel = decade => (decade === 0 ? '0' : duration((Math.sign(decade) * 10 ** (Math.abs(decade) - 1)) / 1e6));

/**
 * Draws the median and the maximum of one measure, for all lines.
 * @param {api.Lines} report
 * @param {Measure} measure
 * @param {Scale} scale
 * @param {number} panelY
 */
function panel(report, measure, {x, width}, panelY) {
  const spreads = report.lines.flatMap(line => line.steps).flatMap(step => step[measure] ?? []);
  const decades = spreads.flatMap(spread => [spread.median_seconds, spread.max_seconds]).map(decadeOf);
  const lowest = Math.floor(Math.min(...decades));
  const highest = Math.max(lowest + 1, Math.ceil(Math.max(...decades)));
  const interval = Math.ceil((highest - lowest) / 5); // The axis gets at most six ticks.
  const ticks = Array.from({length: Math.floor((highest - lowest) / interval) + 1}, (_, i) => lowest + i * interval);
  const top = panelY + titleHeight;

  /** @type {(decade: number) => string} */
  const y = decade => (top + (plotHeight * (highest - decade)) / (highest - lowest)).toFixed(1);
  /** @type {(line: api.Line, field: keyof api.Spread) => string} A step without a measurement interrupts the curve. */
  const curve = ({steps}, field) => {
    const stairs = steps.map((step, i) => {
      const spread = step[measure];
      if (!spread) return '';
      const continues = i > 0 && steps[i - 1][measure];
      // In an SVG path, V draws a vertical line, M jumps to a point, and H draws a horizontal line.
      const start = continues ? 'V' : `M${x(stepStart(report, i))},`;
      return `${start}${y(decadeOf(spread[field]))}H${x(stepStart(report, i + 1)).toFixed(1)}`;
    });
    return stairs.join('');
  };
  return h(
    'g',
    null,
    h('text.title', {x: left, y: panelY + 16}, titles[measure]),
    ticks.map(decade => gridLine(decadeLabel(decade), y(decade), width)),
    measure === 'lag' && report.late.map(span => band('late shade', [x(millis(span.from)), x(millis(span.to))], top, plotHeight)),
    report.lines.map((line, i) => [
      h('path.maximum', {class: colour(i), d: curve(line, 'max_seconds')}),
      h('path.median', {class: colour(i), d: curve(line, 'median_seconds')}),
    ]),
  );
}

/**
 * @param {api.Lines} report
 * @param {api.Line} line
 * @param {Scale} scale
 * @param {number} y
 */
function losses(report, line, {x, width}, y) {
  const marks = line.steps.map(
    (step, i) => step.lost > 0 && laneMark('warn', [x(stepStart(report, i)), x(stepStart(report, i + 1))], y),
  );
  return h('g', null, lane(`${line.line} lost`, y, width), marks);
}

/** @param {api.Lines} report */
function legend(report) {
  const {lines} = report;
  const entries = lines.map((line, i) => {
    const first = lines.length > 1 && ` came first in ${firstShare(lines, line)}`;
    const lost = line.total.lost > 0 && `, lost ${count(line.total.lost, 'message')}`;
    return h('span.key', {class: colour(i)}, `Line ${line.line}`, first, lost);
  });
  return [entries, measuresOf(report).length > 0 && sub('The strong curve is the median, and the faint one the maximum.')];
}

/**
 * Describes the step below the pointer.
 * @param {api.Lines} report
 * @param {number} time
 */
function readout(report, time) {
  const i = Math.floor((time - millis(report.from)) / 1000 / report.step_seconds);
  const entries = report.lines.map(
    ({line, steps}, n) => steps[i] && h('span.key', {class: colour(n)}, `${line}: ${stepText(steps[i])}`),
  );
  return [h('strong', null, dateTime(stepStart(report, i))), entries];
}

/** @param {api.LineStep} step */
function stepText(step) {
  const facts = [count(step.packets, 'packet')];
  if (step.lost > 0) facts.push(`${count(step.lost, 'message')} lost`);
  for (const measure of allMeasures) {
    const spread = step[measure];
    if (spread) facts.push(`${measure} ${delay(spread.median_seconds)}, at most ${delay(spread.max_seconds)}`);
  }
  return facts.join(' · ');
}

/**
 * Draws a table with a row for each second and line.
 * @param {api.Lines} report
 */
export function secondsCard(report) {
  const title = 'The lines, second by second';
  const {lines} = report;
  if (lines.length === 0) {
    // A capture stores a second when all lines have passed it, and waits about 11 s for a silent line.
    return card(title, null, empty('This period has no measurements. A running capture stores them up to 11 s later.'));
  }
  const measures = measuresOf(report);
  const measureColumns = measures.flatMap(measure => [`#Median ${measure}`, `#Maximum ${measure}`]);
  const secondsTable = table('Second', 'Line', '#Packets', '#Fastest', '#Lost', ...measureColumns);

  /** @type {(i: number) => Child} */
  const rowsOfStep = i =>
    lines.map(({line, steps}, n) => {
      const step = steps[i];
      return secondsTable.row(
        {class: n > 0 && 'same-second'},
        h('span', null, clock(stepStart(report, i))),
        step.late ? pill('late', `${line} is late`) : line,
        number(step.packets),
        step.lag ? number(step.first) : '–', // Without a lag, no other line was there to be compared with.
        h(step.lost > 0 ? 'span.warn' : 'span.zero', null, number(step.lost)),
        ...measures.flatMap(measure => spreadCells(step[measure])),
      );
    });
  const indexes = [...lines[0].steps.keys()];
  const groups = lines.map(({line, group}) => group && `Line ${line} is ${group}. `);
  return card(
    title,
    report.step_seconds > 1 && sub(`Each row covers ${duration(report.step_seconds)}.`),
    paged(`seconds ${report.from} ${indexes.length}`, indexes, page => secondsTable.of(page.map(rowsOfStep), {class: 'seconds'})),
    h('p.hint', null, groups, report.fault && sentence(report.fault)),
  );
}

/** @type {(spread?: api.Spread) => string[]} */
const spreadCells = spread => (spread ? [delay(spread.median_seconds), delay(spread.max_seconds)] : ['–', '–']);
