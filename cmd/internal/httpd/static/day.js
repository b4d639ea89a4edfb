// The view Day shows the timeline of a recording, and what was missing in it.
import {h, brief, button, card, clamp, clock, count, date, duration, empty, hint, iso, millis, note, number, pill, range,
  sentence, sub, sum, table, tile, tiles} from './dom.js';
import {archive, go, href, leadsTo, redraw} from './node.js';
import {axisButton, eventClass, loadTimeline, pointer, stepName, timeline} from './chart.js';
import {commandsCard} from './commands.js';
import {linesCard} from './lines.js';
import {paged} from './pages.js';

const maxChoices = 500;
const events = table('From', 'To', 'Event', '#Messages', 'Sequence numbers', 'Outcome');
const holeReasons = {
  unrecoverable: 'no line and no retransmission delivered them in time',
  quota: 'the quota of requests at the venue was spent',
  no_retransmission: 'no line delivered them, and moldtape cannot request them from this venue',
  not_captured: 'the capture did not receive them',
  damaged: 'the stored messages fail their checksum',
};
const kinds = {
  hole: ['bad', 'lost', e => sentence(holeReasons[e.detail] ?? e.detail)],
  gap: ['warn', 'gap open', () => 'The capture still waits for them.'],
  repair: ['info', 'repaired', e => `Filled by ${e.detail}.`],
  restart: ['idle', 'restart', e => `The capture on ${e.detail} was started again.`],
  pruned: ['idle', 'pruned', () => 'Retention has deleted them.'],
};

export const newestFirst = recordings => recordings.toSorted((a, b) =>
  (b.state === 'live') - (a.state === 'live') || (a.state === 'live' ? 0 : new Date(b.last_time) - new Date(a.last_time)));

// picker goes to a place with the chosen recording.
export const picker = (to, names, chosen) => h('select',
  {'aria-label': 'Recording', value: chosen, onchange: e => go({...to, recording: e.target.value})},
  [...new Set([...names.slice(0, maxChoices), chosen])].map(name => h('option', {key: name, value: name}, name)));

// missingArchive returns what a view shows while it has no list of recordings.
export const missingArchive = ({error}) =>
  error ? note('bad', sentence(`The recordings cannot be listed: ${error}`)) : empty('The recordings are loading.');

export function dayView(status, here) {
  if (!archive().data) return missingArchive(archive());
  const recordings = newestFirst(archive().data.recordings);
  const name = here.recording ?? status.sessions?.[0]?.session ?? recordings[0]?.name;
  if (!name) return empty('The archive has no recording yet.');
  const from = Date.parse(here.from), to = Date.parse(here.to), zoom = from < to ? {from, to} : null;
  const {data, placeholder} = loadTimeline(name, zoom, recordings.find(r => r.name === name));
  const choice = picker({view: 'day'}, recordings.map(r => r.name), name);
  if (!data) return card('Timeline', choice, placeholder);
  const hasMoments = status.role !== 'replay';
  const onpick = hasMoments ? (time, perPixel) => go(momentNear(data, time, perPixel)) : null;
  const {zoomBy, pan, onkeydown} = controls(data, onpick);
  const handlers = {ondrag: (a, b) => go(zoomed(data, a, b)), onpick};
  const zoomTo = span => zoomed(data, Date.parse(span.from) - 3000, Date.parse(span.to) + 3000);
  // Repairs are routine, so they come last.
  const repairs = data.events.filter(e => e.kind === 'repair');
  const listed = [...data.events.filter(e => e.kind !== 'repair'), ...repairs];
  const omitted = data.omitted_events;
  return [
    card('Timeline',
      [choice, data.days.length > 1 && dayPicker(data, here), axisButton(), h('div.buttons', {role: 'group', 'aria-label': 'Zoom'},
        button('←', () => pan(-0.5), {'aria-label': 'Earlier'}), button('→', () => pan(0.5), {'aria-label': 'Later'}),
        button('−', () => zoomBy(3), {'aria-label': 'Zoom out'}),
        button('+', () => zoomBy(1 / 3), {'aria-label': 'Zoom in'}),
        button('All', () => zoomBy(Infinity), {'aria-label': 'All of the recording'}))],
      summary(data),
      timeline(data, {...handlers, attrs: {onkeydown, role: 'application',
        'aria-label': 'Timeline of messages per second', 'aria-describedby': 'keys'}}),
      hint(hasMoments ? 'Click to see what happened at that moment. Drag to zoom.' : 'Drag to zoom.',
        `← → move the readout, ${hasMoments ? 'Enter opens it, ' : ''}Shift with ← → pans, + and − zoom, 0 shows all.`)),
    linesCard(data, handlers, hasMoments ? span => momentOfSpan(data, span) : zoomTo),
    commandsCard(zoom ? 'period' : 'recording', data.messages.some(Boolean) && data.commands, data.missing.some(Boolean)),
    card('Holes, repairs and restarts',
      omitted > 0 && sub(`Zoom in to see ${count(omitted, 'more event')}.`),
      listed.length ? paged(`events ${name} ${from} ${to}`, listed, page => eventTable(data, page, e => zoomToEvent(data, e)))
        : empty('This period has none.')),
  ];
}

// dayPicker shows one trading day of a longer recording, as a date does in the commands.
function dayPicker({recording, days}, here) {
  const show = day => go({view: 'day', recording, from: day?.begin, to: day?.end});
  const chosen = days.find(d => d.begin === here.from && d.end === here.to)?.date ?? '';
  return h('select', {'aria-label': 'Trading day', value: chosen, onchange: e => show(days.find(d => d.date === e.target.value))},
    h('option', {key: '', value: ''}, 'All days'), days.map(d => h('option', {key: d.date, value: d.date}, d.date)));
}

// roundUnit returns the largest power of ten that is not above a number of milliseconds, from 1 µs to 1 s.
const roundUnit = most => clamp(10 ** Math.floor(Math.log10(most)), 0.001, 1000);
export const rounded = (time, precision) => Math.round(time / roundUnit(precision)) * roundUnit(precision);

// zoomed returns the place that shows from..to in round numbers, within the recording. It has at least a millisecond.
function zoomed(data, from, to) {
  const first = 1000 * Math.floor(Date.parse(data.first_time) / 1000), next = 1000 * Math.floor(Date.parse(data.last_time) / 1000 + 1);
  const unit = roundUnit(Math.max(1, (to - from) / 10)), span = unit * Math.max(1, Math.round((to - from) / unit));
  const all = {view: 'day', recording: data.recording};
  if (span >= next - first) return all;
  const start = clamp(rounded((from + to - span) / 2, unit), first, next - span);
  return {...all, from: iso(start), to: iso(start + span)};
}

// momentOfSpan shows a short span with some seconds around it, and of a long one the beginning.
function momentOfSpan({recording}, {from, to}) {
  const at = millis(from) + Math.min((millis(to) - millis(from)) / 2, 2000);
  return {view: 'moment', recording, at: iso(at), around: '4s'};
}

// momentNear returns the place for a click. In a whole day, a pixel is wider than a late span or a hole that it shows.
export function momentNear(data, time, perPixel) {
  const isHit = span => Math.abs(millis(span.from) - time) < 3 * perPixel;
  const hit = perPixel > 200 && [...data.events.filter(e => e.kind === 'hole'), ...data.lines.late].find(isHit);
  if (hit) return momentOfSpan(data, hit);
  const at = clamp(rounded(time, perPixel), millis(data.first_time), millis(data.last_time)), half = (data.to - data.from) / 2;
  return {view: 'moment', recording: data.recording, at: iso(at), around: half < 1000 && `${half}ms`};
}

function controls(data, onpick) {
  const span = data.to - data.from;
  const focus = () => pointer.time >= data.from && pointer.time < data.to ? pointer.time : data.from + span / 2;
  const zoomBy = factor => go(zoomed(data, focus() - span * factor / 2, focus() + span * factor / 2));
  const pan = share => go(zoomed(data, data.from + share * span, data.to + share * span));
  const move = (e, steps) => {
    if (e.shiftKey) return pan(steps / 2);
    pointer.time = clamp(focus() + steps * data.step, data.from, data.to - data.step / 2);
    redraw();
  };
  const onkeydown = keys({'+': () => zoomBy(1 / 3), '=': () => zoomBy(1 / 3), '-': () => zoomBy(3),
    0: () => zoomBy(Infinity), Enter: () => onpick?.(focus(), data.step),
    ArrowLeft: e => move(e, -1), ArrowRight: e => move(e, 1)});
  return {zoomBy, pan, onkeydown};
}

// keys returns a key handler that leaves the shortcuts of the browser alone.
export const keys = actions => e => {
  if (!actions[e.key] || e.ctrlKey || e.metaKey || e.altKey) return;
  e.preventDefault();
  actions[e.key](e);
};

const sizeOf = e => BigInt(e.last_seq) - BigInt(e.first_seq) + 1n;

function summary(data) {
  const gaps = data.events.filter(e => eventClass(e) === 'gap');
  const awaited = sum(gaps, e => Number(sizeOf(e)));
  const lost = data.events.some(e => eventClass(e) === 'hole') ? sum(data.missing, n => n) - awaited : 0;
  return tiles(
    tile('Period', duration((data.to - data.from) / 1000), `${date(data.from)} ${brief(data.from)}`),
    tile('Messages', number(sum(data.messages, n => n)), 'in this period'),
    tile(`Busiest ${stepName(data)}`, number(Math.max(0, ...data.peak)), 'messages'),
    tile('Repaired', number(sum(data.repaired, n => n)), 'messages in this period'),
    tile('Lost', number(lost), awaited ? `and ${number(awaited)} in open gaps` : 'messages in holes', lost && 'bad'));
}

function zoomToEvent(data, e) {
  const from = Date.parse(e.from), to = Date.parse(e.to), margin = Math.max(5000, (to - from) / 2);
  return zoomed(data, from - margin, to + margin);
}

// eventTable lists events. A click on one leads to the place targetOf(event).
export const eventTable = (data, list, targetOf) => events.of(list.map(e => eventRow(data, e, targetOf(e))));

function eventRow(data, e, target) {
  const [tone, word, outcome] = kinds[eventClass(e)], {from, to} = e;
  const time = t => [date(t) !== date(data.from) && `${date(t)} `, clock(t, 12)], numbered = e.kind !== 'restart';
  return events.row({key: `${e.kind} ${e.first_seq} ${e.from}`, ...leadsTo(target)},
    h('a', {href: href(target), title: 'Go to this event'}, time(from)), time(to), pill(tone, word),
    numbered ? number(sizeOf(e)) : '–', numbered ? range(e) : '–', outcome(e));
}
