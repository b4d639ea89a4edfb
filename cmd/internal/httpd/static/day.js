// The view Day shows the timeline of a recording, the quality of its lines, and its holes.
// The lines are the redundant copies of a feed. A gap is a range of messages that the capture still requests,
// and a hole is one that it has given up. A late span is a time in which one line lagged behind the others.
// The URL has the recording, and the zoom as "from" and "to". A click on a chart leads to the view Moment.
// With "show", the URL asks for a hole, a damaged range or a doubt, and the view finds it. "seq" is then where it begins.

import {pointedTime, pointer} from './chart.js';
import {commandsCard} from './commands.js';
import {button, buttons, card, empty, h, hint, keys, note, pill, sub, table, tile, tiles} from './dom.js';
import {clamp, count, duration, number, range, sentence, sum} from './format.js';
import {linesCard} from './lines.js';
import {redraw} from './node.js';
import {paged} from './pages.js';
import {go, href, leadsTo, replace} from './place.js';
import {loadArchive, missingArchive, newestFirst, picker} from './recordings.js';
import {brief, clock, date, iso, millis, unixSecond} from './time.js';
import {axisButton, eventClass, loadTimeline, stepName, timeline} from './timeline.js';

/** @import * as api from '../api.d.ts' */
/** @import {Gestures} from './chart.js' */
/** @import {Child, Tone} from './dom.js' */
/** @import {Place, Target} from './place.js' */
/** @import {Time} from './time.js' */
/** @import {Timeline} from './timeline.js' */

const lateMarginMillis = 3000; // is shown on each side of a late span
const eventMarginMillis = 5000; // is the least that is shown on each side of an event
const eventColumns = table('From', 'To', 'Event', '#Messages', 'Sequence numbers', 'Outcome');

/** @type {Partial<Record<string, string>>} */
const holeReasons = {
  unrecoverable: 'no line and no retransmission delivered them in time',
  quota: 'the quota of requests at the venue was spent',
  no_retransmission: 'no line delivered them, and moldtape cannot request them from this venue',
  not_captured: 'the capture did not receive them',
  damaged: 'the stored messages fail their checksum',
};

/** @type {Record<api.Event['kind'] | 'gap', {tone: Tone, word: string, outcome: (detail: string) => string}>} */
const eventTexts = {
  hole: {tone: 'bad', word: 'hole', outcome: reason => sentence(holeReasons[reason] ?? reason)},
  gap: {tone: 'warn', word: 'gap open', outcome: () => 'The capture still requests them.'},
  repair: {tone: 'info', word: 'repaired', outcome: supplier => `Filled by ${supplier}.`},
  restart: {tone: 'idle', word: 'restart', outcome: host => `The capture on ${host} was started again.`},
  pruned: {tone: 'idle', word: 'pruned', outcome: () => 'Retention has deleted them.'},
};

/**
 * @param {api.Status} status
 * @param {Place} here
 * @param {Child} [chooser] follows the timeline, and leads to other recordings.
 * @returns {Child}
 */
export function dayView(status, here, chooser) {
  const archive = loadArchive();
  if (!archive.data) return missingArchive(archive.error);
  const recordings = newestFirst(archive.data.recordings);
  const names = recordings.map(r => r.name);
  const isReplay = status.role === 'replay';
  const replayed = isReplay ? status.sessions.at(0)?.session : undefined;
  const name = here.recording ?? replayed ?? names.at(0);
  if (!name) return empty('The archive has no recording yet.');

  const from = Date.parse(here.from ?? '');
  const to = Date.parse(here.to ?? '');
  const zoom = from < to ? {from, to} : null; // A missing or invalid time is NaN, which is never less.
  const info = recordings.find(r => r.name === name);
  const {data, placeholder} = loadTimeline(name, zoom, info);
  const recordingPicker = picker({view: 'day'}, names, name);
  if (!data) return [card('Timeline', recordingPicker, placeholder), chooser];
  const wanted = data.isCurrent && wantedPlace(data, here.show);
  if (wanted) replace(wanted);

  // A replay has no view Moment.
  /** @type {Gestures} */
  const gestures = {ondrag: (a, b) => go(zoomed(data, a, b))};
  if (!isReplay) gestures.onpick = (time, perPixel) => go(momentNear(data, time, perPixel));
  /** @type {(span: api.LateSpan) => Target} */
  const targetOfLate = span => (isReplay ? zoomedAround(data, span, lateMarginMillis) : momentOfSpan(data.recording, span));
  const hasMessages = data.messages.some(n => n > 0);
  const hasHoles = data.missing.some(n => n > 0);
  return [
    timelineCard(data, gestures, [recordingPicker, data.days.length > 1 && dayPicker(data, here)], here),
    chooser,
    linesCard(data, gestures, targetOfLate),
    eventsCard(data, `events ${name} ${from} ${to}`),
    commandsCard(zoom ? 'period' : 'recording', hasMessages ? data.commands : null, hasHoles),
  ];
}

/**
 * Returns the place of the last hole, the last damaged range or the first doubt, if the URL asks for one that exists.
 * @param {Timeline} data
 * @param {string} [show]
 */
function wantedPlace(data, show) {
  const doubt = data.doubts.at(0);
  if (show === 'doubt' && doubt?.time) {
    return {...zoomedAround(data, {from: doubt.time, to: doubt.time}, eventMarginMillis), seq: doubt.seq};
  }
  const holes = data.events.filter(event => eventClass(event) === 'hole');
  const hole = holes.findLast(event => show === 'hole' || (show === 'damage' && event.detail === 'damaged'));
  return hole && placeOfEvent(data, hole);
}

/**
 * Returns the place that shows an event with some time around it, and describes it if it is a hole.
 * @param {Timeline} data
 * @param {api.Event} event
 * @returns {Target}
 */
function placeOfEvent(data, event) {
  const length = Date.parse(event.to) - Date.parse(event.from);
  return {
    ...zoomedAround(data, event, Math.max(eventMarginMillis, length / 2)),
    seq: eventClass(event) === 'hole' && event.first_seq,
  };
}

/** @type {(time: api.Time) => string} */
const toTheMilli = time => clock(time, 'HH:MM:SS.nnn'.length);

/**
 * Describes the hole that the URL names, and the doubts of the recording.
 * @param {Timeline} data
 * @param {Place} here
 * @returns {Child}
 */
function remarks({recording, events, doubts}, here) {
  /** @type {(at: string) => Child} */
  const momentLink = at => h('a', {href: href({view: 'moment', recording, at})}, 'Show the messages there');
  const hole = events.find(event => eventClass(event) === 'hole' && event.first_seq === here.seq);
  const holeNote =
    hole &&
    note(
      'bad',
      `The recording lacks ${count(Number(messagesOf(hole)), 'message')}, ${range(hole)}, `,
      `between ${toTheMilli(hole.from)} and ${toTheMilli(hole.to)}. `,
      eventTexts.hole.outcome(hole.detail),
      momentLink(hole.from),
    );
  const doubtNotes = doubts.map(({time, text}) => note('warn', sentence(text), time && momentLink(time)));
  return [holeNote, doubtNotes];
}

/**
 * @param {Timeline} data
 * @param {Gestures} gestures
 * @param {Child} pickers
 * @param {Place} here
 */
function timelineCard(data, gestures, pickers, here) {
  const {toolbar, onkeydown} = controls(data, gestures);
  const attrs = {onkeydown, role: 'application', 'aria-label': 'Timeline of messages per second', 'aria-describedby': 'keys'};
  const mouseHint = gestures.onpick ? 'Click to see what happened at that moment. Drag to zoom.' : 'Drag to zoom.';
  const enterHint = gestures.onpick ? 'Enter opens it, ' : '';
  const doubted = data.doubts.find(doubt => doubt.seq === here.seq)?.time;
  return card(
    'Timeline',
    [pickers, axisButton(), toolbar],
    summary(data),
    remarks(data, here),
    timeline(data, {...gestures, attrs, moment: doubted ? millis(doubted) : undefined}),
    hint(mouseHint, `← → move the readout, ${enterHint}Shift with ← → pans, + and − zoom, 0 shows all.`),
  );
}

/**
 * Zooms to one trading day of a longer recording, as a date does in the commands.
 * @param {Timeline} data
 * @param {Place} here
 */
function dayPicker({recording, days}, here) {
  const chosen = days.find(day => day.begin === here.from && day.end === here.to);
  /** @param {string} wanted */
  const show = wanted => {
    const day = days.find(candidate => candidate.date === wanted);
    go({view: 'day', recording, from: day?.begin, to: day?.end});
  };
  return h(
    'select',
    {'aria-label': 'Trading day', value: chosen?.date ?? '', onchange: event => show(event.target.value)},
    h('option', {key: '', value: ''}, 'All days'),
    days.map(day => h('option', {key: day.date, value: day.date}, day.date)),
  );
}

/**
 * Returns the buttons that pan and zoom, and the handler for the keys.
 * @param {Timeline} data
 * @param {Gestures} gestures
 */
function controls(data, {onpick}) {
  const length = data.to - data.from;
  const center = () => pointedTime(data) ?? data.from + length / 2;
  /** @param {number} factor */
  const zoomBy = factor => go(zoomed(data, center() - (length * factor) / 2, center() + (length * factor) / 2));
  const zoomIn = () => zoomBy(1 / 3);
  const zoomOut = () => zoomBy(3);
  const showAll = () => zoomBy(Infinity);
  /** @param {number} direction */
  const pan = direction => go(zoomed(data, data.from + (direction * length) / 2, data.to + (direction * length) / 2));
  /** @param {number} direction */
  const moveReadout = direction => {
    pointer.time = clamp(center() + direction * data.step, data.from, data.to - data.step / 2);
    redraw();
  };
  const onkeydown = keys({
    '+': zoomIn,
    '=': zoomIn,
    '-': zoomOut,
    0: showAll,
    Enter: () => onpick?.(center(), data.step),
    ArrowLeft: event => (event.shiftKey ? pan(-1) : moveReadout(-1)),
    ArrowRight: event => (event.shiftKey ? pan(1) : moveReadout(1)),
  });
  const toolbar = buttons(
    'Zoom',
    button('←', () => pan(-1), {'aria-label': 'Earlier'}),
    button('→', () => pan(1), {'aria-label': 'Later'}),
    button('−', zoomOut, {'aria-label': 'Zoom out'}),
    button('+', zoomIn, {'aria-label': 'Zoom in'}),
    button('All', showAll, {'aria-label': 'All of the recording'}),
  );
  return {toolbar, onkeydown};
}

/**
 * Returns the largest power of ten that is not above a number of milliseconds, from 1 µs to 1 s.
 * @type {(most: number) => number}
 */
const roundUnit = most => clamp(10 ** Math.floor(Math.log10(most)), 0.001, 1000);

/**
 * Rounds a time to a power of ten that is no coarser than the precision, so that URLs have short numbers.
 * @type {(time: number, precision: number) => number}
 */
export const rounded = (time, precision) => Math.round(time / roundUnit(precision)) * roundUnit(precision);

/**
 * Returns the place that shows from..to in round numbers, within the recording. It shows at least a millisecond.
 * @param {Timeline} data
 * @param {number} from
 * @param {number} to
 * @returns {Target}
 */
function zoomed(data, from, to) {
  const recordingStart = 1000 * unixSecond(data.first_time);
  const recordingEnd = 1000 * (unixSecond(data.last_time) + 1);
  const unit = roundUnit(Math.max(1, (to - from) / 10));
  const length = unit * Math.max(1, Math.round((to - from) / unit));
  const whole = {view: 'day', recording: data.recording};
  if (length >= recordingEnd - recordingStart) return whole;
  const start = clamp(rounded((from + to - length) / 2, unit), recordingStart, recordingEnd - length);
  return {...whole, from: iso(start), to: iso(start + length)};
}

/** @type {(data: Timeline, span: {from: api.Time, to: api.Time}, marginMillis: number) => Target} */
const zoomedAround = (data, {from, to}, marginMillis) =>
  zoomed(data, Date.parse(from) - marginMillis, Date.parse(to) + marginMillis);

/**
 * Returns the moment that shows a short span with some seconds around it, or the beginning of a long span.
 * @param {string} recording
 * @param {{from: api.Time, to: api.Time}} span
 * @returns {Target}
 */
function momentOfSpan(recording, {from, to}) {
  const maxOffsetMillis = 2000; // With 4 s on each side, the beginning of the span stays in view.
  const at = millis(from) + Math.min((millis(to) - millis(from)) / 2, maxOffsetMillis);
  return {view: 'moment', recording, at: iso(at), around: '4s'};
}

/**
 * Returns the moment for a click. In a whole day, a pixel is wider than the hole or the
 * late span that it shows, so a click within three pixels of one leads to that one.
 * @param {Timeline} data
 * @param {number} time
 * @param {number} perPixel in milliseconds
 * @returns {Target}
 */
export function momentNear(data, time, perPixel) {
  const isCoarse = perPixel > 200;
  const spans = [...data.events.filter(event => event.kind === 'hole'), ...data.lines.late];
  const hit = spans.find(span => Math.abs(millis(span.from) - time) < 3 * perPixel);
  if (isCoarse && hit) return momentOfSpan(data.recording, hit);
  const at = clamp(rounded(time, perPixel), millis(data.first_time), millis(data.last_time));
  const half = (data.to - data.from) / 2;
  const around = half < 1000 && `${half}ms`; // A closer zoom is kept. Otherwise the view's default of 1 s applies.
  return {view: 'moment', recording: data.recording, at: iso(at), around};
}

/** @type {(event: api.Event) => bigint} */
const messagesOf = event => BigInt(event.last_seq) - BigInt(event.first_seq) + 1n;

/** @param {Timeline} data */
function summary(data) {
  /** @type {(counts: number[]) => number} */
  const total = counts => sum(counts, n => n);
  const gaps = data.events.filter(event => eventClass(event) === 'gap');
  const awaited = sum(gaps, gap => Number(messagesOf(gap)));
  const hasHoles = data.events.some(event => eventClass(event) === 'hole');
  const lost = hasHoles ? total(data.missing) - awaited : 0; // The missing messages include the awaited ones.
  return tiles(
    tile('Period', duration((data.to - data.from) / 1000), `${date(data.from)} ${brief(data.from)}`),
    tile('Messages', number(total(data.messages)), 'in this period'),
    tile(`Busiest ${stepName(data)}`, number(Math.max(0, ...data.peak)), 'messages'),
    tile('Repaired', number(total(data.repaired)), 'messages in this period'),
    tile('Lost', number(lost), awaited > 0 ? `and ${number(awaited)} in open gaps` : 'messages in holes', lost !== 0 && 'bad'),
  );
}

/**
 * @param {Timeline} data
 * @param {string} listName
 */
function eventsCard(data, listName) {
  // Repairs are routine, so they come last.
  const events = [
    ...data.events.filter(event => event.kind !== 'repair'),
    ...data.events.filter(event => event.kind === 'repair'),
  ];
  /** @param {api.Event} event */
  const targetOf = event => placeOfEvent(data, event);
  return card(
    'Holes, repairs and restarts',
    data.omitted_events > 0 && sub(`Zoom in to see ${count(data.omitted_events, 'more event')}.`),
    events.length > 0 ? paged(listName, events, page => eventTable(page, data.from, targetOf)) : empty('This period has none.'),
  );
}

/**
 * @param {api.Event[]} events
 * @param {Time} periodStart The times of its date are shown without that date.
 * @param {(event: api.Event) => Target} targetOf returns where a click on an event leads.
 */
export function eventTable(events, periodStart, targetOf) {
  /** @type {(time: api.Time) => Child} */
  const timeCell = time => [date(time) !== date(periodStart) && `${date(time)} `, toTheMilli(time)];
  const rows = events.map(event => {
    const {tone, word, outcome} = eventTexts[eventClass(event)];
    const target = targetOf(event);
    const hasMessages = event.kind !== 'restart';
    return eventColumns.row(
      {key: `${event.kind} ${event.first_seq} ${event.from}`, ...leadsTo(target)},
      h('a', {href: href(target), title: 'Go to this event'}, timeCell(event.from)),
      timeCell(event.to),
      pill(tone, word),
      hasMessages ? number(messagesOf(event)) : '–',
      hasMessages ? range(event) : '–',
      outcome(event.detail),
    );
  });
  return eventColumns.of(rows);
}
