// The view Day shows the timeline of a recording, and what was missing in it.
import {h, button, card, clamp, clock, count, date, dateTime, duration, empty, hint, iso, note, number, pill, range,
  sentence, sub, sum, table, tile, tiles} from './dom.js';
import {archive, go, href, redraw} from './node.js';
import {holeReason} from './health.js';
import {axisButton, eventClass, loadTimeline, pointer, timeline} from './chart.js';
import {periodCard} from './commands.js';
import {paged} from './pages.js';

const leastSpan = 4000, maxChoices = 500;
const events = table('From', 'To', 'Event', '#Messages', 'Sequence numbers', 'Outcome');
const kinds = {
  hole: ['bad', 'lost', e => sentence(holeReason(e.detail))],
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
  const {zoomBy, pan, onkeydown} = controls(data);
  // Repairs are routine, so they come last.
  const repairs = data.events.filter(e => e.kind === 'repair');
  const listed = [...data.events.filter(e => e.kind !== 'repair'), ...repairs];
  const omitted = data.omitted_events;
  return [
    card('Timeline',
      [choice, axisButton(), h('div.buttons', {role: 'group', 'aria-label': 'Zoom'},
        button('←', () => pan(-0.5), {'aria-label': 'Earlier'}), button('→', () => pan(0.5), {'aria-label': 'Later'}),
        button('−', () => zoomBy(3), {'aria-label': 'Zoom out'}),
        button('+', () => zoomBy(1 / 3), {'aria-label': 'Zoom in'}),
        button('All', () => zoomBy(Infinity), {'aria-label': 'All of the recording'}))],
      summary(data),
      timeline(data, {ondrag: (a, b) => go(zoomed(data, a, b)), attrs: {onkeydown, role: 'application',
        'aria-label': 'Timeline of messages per second', 'aria-describedby': 'keys'}}),
      hint('Drag to zoom.', '← → move the readout, Shift with ← → pans, + and − zoom, 0 shows all.')),
    periodCard(data, zoom),
    card('Holes, repairs and restarts',
      omitted > 0 && sub(`Zoom in to see ${count(omitted, 'more event')}.`),
      listed.length ? paged(`events ${name} ${from} ${to}`, listed, page => events.of(page.map(e => eventRow(data, e))))
        : empty('This period has none.')),
  ];
}

// zoomed returns the place that shows from..to in whole seconds, within the recording.
function zoomed(data, from, to) {
  const first = Math.floor(Date.parse(data.first_time) / 1000), next = Math.floor(Date.parse(data.last_time) / 1000) + 1;
  const span = Math.ceil(Math.max(to - from, leastSpan) / 1000), all = {view: 'day', recording: data.recording};
  if (span >= next - first) return all;
  const start = clamp(Math.round((from + to) / 2000 - span / 2), first, next - span);
  return {...all, from: iso(start * 1000), to: iso((start + span) * 1000)};
}

function controls(data) {
  const span = data.to - data.from;
  const focus = () => pointer.time >= data.from && pointer.time < data.to ? pointer.time : data.from + span / 2;
  const zoomBy = factor => go(zoomed(data, focus() - span * factor / 2, focus() + span * factor / 2));
  const pan = share => go(zoomed(data, data.from + share * span, data.to + share * span));
  const move = (e, steps) => {
    if (e.shiftKey) return pan(steps / 2);
    pointer.time = clamp(focus() + steps * data.step, data.from, data.to - 1);
    redraw();
  };
  const onkeydown = keys({'+': () => zoomBy(1 / 3), '=': () => zoomBy(1 / 3), '-': () => zoomBy(3),
    0: () => zoomBy(Infinity),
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
  const gaps = data.events.filter(e => eventClass(data, e) === 'gap');
  const awaited = sum(gaps, e => Number(sizeOf(e)));
  const lost = data.events.some(e => eventClass(data, e) === 'hole') ? sum(data.missing, n => n) - awaited : 0;
  return tiles(
    tile('Period', duration((data.to - data.from) / 1000), dateTime(data.from)),
    tile('Messages', number(sum(data.messages, n => n)), 'in this period'),
    tile('Busiest second', number(Math.max(0, ...data.peak)), 'messages'),
    tile('Repaired', number(sum(data.repaired, n => n)), 'messages in this period'),
    tile('Lost', number(lost), awaited ? `and ${number(awaited)} in open gaps` : 'messages in holes', lost && 'bad'));
}

function eventRow(data, e) {
  const [tone, word, outcome] = kinds[eventClass(data, e)], from = Date.parse(e.from), to = Date.parse(e.to);
  const margin = Math.max(5000, (to - from) / 2), target = zoomed(data, from - margin, to + margin);
  const time = t => [date(t) !== date(data.from) && `${date(t)} `, clock(t, 12)], numbered = e.kind !== 'restart';
  const onclick = () => {
    if (!getSelection().isCollapsed) return; // The user is copying from the row.
    go(target);
    scrollTo(0, 0);
  };
  return events.row({key: `${e.kind} ${e.first_seq} ${e.from}`, class: 'action', onclick},
    h('a', {href: href(target), title: 'Zoom to this event'}, time(from)), time(to), pill(tone, word),
    numbered ? number(sizeOf(e)) : '–', numbered ? range(e) : '–', outcome(e));
}
