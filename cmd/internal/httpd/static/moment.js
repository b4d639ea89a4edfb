// The view Moment shows what happened around a time: the traffic, the lines, the messages and the book.
// The URL has the recording, "at" as a time or a sequence number, "around" as the time on each side, and "symbol".
// messages.js draws the list of messages, and adds the selected one to the URL.

import {imageAttrs} from './chart.js';
import {commandsCard} from './commands.js';
import {eventTable, momentNear, rounded} from './day.js';
import {button, buttons, card, empty, h, keys, note, sub, tile, tiles} from './dom.js';
import {clamp, count, delay, duration, errorText, number, sentence} from './format.js';
import {heading} from './health.js';
import {smallBookCard} from './levels.js';
import {firstShare, secondsCard} from './lines.js';
import {isSeq, messagesCard, needsMoreMessages, releaseArrowKeys} from './messages.js';
import {costlyLoader} from './node.js';
import {paged} from './pages.js';
import {go, queryOf, replace} from './place.js';
import {pricesChart} from './prices.js';
import {loadArchive, missingArchive, newestFirst, picker} from './recordings.js';
import {brief, clock, date, isExact, iso, millis, secondsBetween, zoneAt} from './time.js';
import {lackingWord, loadTimeline, timeline} from './timeline.js';

/** @import * as api from '../api.d.ts' */
/** @import {Gestures} from './chart.js' */
/** @import {Attrs, Child} from './dom.js' */
/** @import {CostlyLoader} from './node.js' */
/** @import {Place, Target} from './place.js' */

/**
 * A place is the parameters of the URL, here with their defaults. "at" is empty until the user chooses a time.
 * @typedef {Place & {recording: string, at: string, around: string}} MomentPlace
 */

/** @typedef {Pick<MomentPlace, 'recording' | 'at' | 'around' | 'symbol' | 'seq'>} Query */
/** @typedef {{query: Query, moment: api.Moment}} Answer */

const periods = ['500us', '5ms', '20ms', '100ms', '500ms', '1s', '4s', '15s', '1m', '10m', '1h'];
const growingReloadMillis = 2000;

/**
 * @param {Place} place
 * @returns {Child}
 */
export function momentView(place) {
  releaseArrowKeys();
  const archive = loadArchive();
  if (!archive.data) return missingArchive(archive.error);
  const recordings = newestFirst(archive.data.recordings);
  const names = recordings.map(r => r.name);
  const recording = place.recording ?? names.at(0);
  if (!recording) return empty('The archive has no recording yet.');

  const here = {...place, recording, at: place.at ?? '', around: place.around ?? '1s'};
  const info = recordings.find(r => r.name === recording);
  const {moment, isCurrent, problem} = here.at ? loadMoment(here, info) : {};
  const download = isCurrent && moment && pcapLink(recording, moment);
  const form = h('section.card', {key: 'form'}, queryForm(here, names, info, download), problem);
  if (!moment) {
    const isLoading = here.at && !problem;
    return [form, isLoading ? empty('The moment is loading.') : overview(here, info)];
  }
  return [form, h('div.view', {key: 'moment', class: !isCurrent && 'loading'}, momentCards(here, moment, info))];
}

/**
 * @param {MomentPlace} here
 * @param {api.Moment} moment
 * @param {api.Recording} [info]
 */
function momentCards(here, moment, info) {
  const fault = Object.values(moment.books ?? {}).find(book => book.fault)?.fault;
  return [
    periodCard(here, moment, info),
    moment.withheld ? note('info', sentence(moment.withheld)) : messagesCard(here, moment),
    moment.notes.map(text => note('idle', sentence(text))),
    fault && note('warn', `The levels may differ from the venue's: ${fault}.`),
    threeBooks(moment),
    secondsCard(moment.lines),
    moment.events.length > 0 && eventsCard(here, moment),
    commandsCard('period', moment.commands, moment.missing > 0),
  ];
}

/**
 * Returns the place of another time, in which no message is selected yet.
 * @param {MomentPlace} here
 * @param {string} at
 * @returns {Target}
 */
function movedTo({recording, around, symbol}, at) {
  return {view: 'moment', recording, at, around, symbol};
}

/** @type {CostlyLoader<api.Moment>} */
const load = costlyLoader();

/** @type {Query | null} the query of the last request */
let requested = null;

/** @type {Answer | null} the last answer, which stays on the page while the next one loads */
let shown = null;

/**
 * Reports whether an answer describes the place, whichever of its messages is selected.
 * @param {Answer} answer
 * @param {MomentPlace} here
 */
function describes({query, moment}, here) {
  const isSameSubject = query.recording === here.recording && query.around === here.around && query.symbol === here.symbol;
  // loadMoment replaces a typed time in the URL with the exact one of the answer.
  const isExactFormOfTyped = here.at === moment.at && !isSeq(query.at);
  return isSameSubject && (here.at === query.at || isExactFormOfTyped);
}

/**
 * Returns the query that the place needs. A step to another message needs a new one only near the end of the loaded messages.
 * @param {MomentPlace} here
 * @returns {Query}
 */
function queryFor(here) {
  const {recording, at, around, symbol, seq} = here;
  if (!shown || !describes(shown, here)) return {recording, at, around, symbol, seq};
  // The shown answer is for the right period, so only the selected message can call for another one.
  if (!needsMoreMessages(shown.moment, seq)) return shown.query;
  // While the user steps on, the open request is kept. Otherwise each answer would be outdated when it arrives.
  if (requested && requested !== shown.query) return requested;
  // If the answer is already centred on this message, asking again would bring nothing new.
  return shown.query.seq === seq ? shown.query : {...shown.query, seq};
}

/**
 * @param {MomentPlace} here
 * @param {api.Recording} [info]
 * @returns {{moment?: api.Moment, isCurrent?: boolean, problem?: Child}} A moment that is not current is of an earlier place.
 */
function loadMoment(here, info) {
  requested = queryFor(here);
  const url = `moment?${queryOf(requested)}`;
  const loaded = load(url);
  // Until the answer arrives, the loader returns that of its previous URL. It repeats a request at the time reloadAt,
  // which it sets if the node was busy or unreachable.
  const {data, error, reloadAt} = loaded.url === url ? loaded : {};
  if (error) return {problem: reloadAt ? note('idle', sentence(error)) : note('warn', errorText(error, here.recording))};
  if (data) {
    shown = {query: requested, moment: data};
    const isStillGrowing = info?.state === 'live' && millis(data.to) > millis(info.last_time ?? 0);
    if (isStillGrowing) loaded.reloadAt ??= performance.now() + growingReloadMillis;
  }
  if (shown?.query.recording !== here.recording) return {}; // An answer about another recording must not stay.

  const {moment} = shown;
  const isCurrent = describes(shown, here);
  // A typed time may mean another one tomorrow, or on another node. So the URL gets the exact one.
  const isTyped = !isSeq(here.at) && here.at !== moment.at;
  if (isCurrent && isTyped) replace({...here, at: moment.at});
  return {moment, isCurrent};
}

/**
 * @param {string} recording
 * @param {api.Moment} moment
 */
function pcapLink(recording, {from, to, stored, withheld}) {
  const url = `pcap?${queryOf({recording, from, to})}`;
  // The node withholds market data from a client that may see only figures.
  return !withheld && stored > 0 && h('a.button.end', {href: url}, 'Download the pcap');
}

/**
 * Writes "at" as a user would type it. Only a recording of about a day or more needs the date.
 * @param {string} at
 * @param {api.Recording} [info]
 */
function typedForm(at, info) {
  if (!isExact(at)) return at;
  const hours = (millis(info?.last_time ?? 0) - millis(info?.first_time ?? 0)) / 3_600_000;
  return hours > 23 ? `${date(at)} ${brief(at)}` : brief(at);
}

/** @type {Partial<Record<string, string>>} */
const unitLabels = {us: 'µs', m: 'min'};

/** @param {string} period such as "500us" */
function periodOption(period) {
  const label = period.replace(/[a-z]+$/, unit => ` ${unitLabels[unit] ?? unit}`);
  return h('option', {key: period, value: period}, `± ${label}`);
}

/**
 * @param {MomentPlace} here
 * @param {string[]} recordings
 * @param {api.Recording | undefined} info
 * @param {Child} download
 */
function queryForm(here, recordings, info, download) {
  const shownTime = typedForm(here.at, info);
  const zone = zoneAt(isExact(here.at) ? here.at : (info?.first_time ?? Date.now()));

  /** @param {HTMLFormElement} form */
  const submit = form => {
    const fields = new FormData(form);
    const typed = String(fields.get('at')).trim();
    const around = String(fields.get('around'));
    const symbol = String(fields.get('symbol')).trim().toUpperCase();
    const at = typed === shownTime ? here.at : typed; // The field may lack the date of the exact time.
    go(movedTo({...here, around, symbol}, at));
  };
  /** @type {Attrs['onsubmit']} */
  const onsubmit = event => {
    event.preventDefault();
    if (document.activeElement instanceof HTMLElement) document.activeElement.blur(); // The arrow keys then step.
    submit(event.target);
  };
  /** @type {Attrs['onchange']} */
  const onchange = ({target}) => {
    if (here.at && target.form) submit(target.form);
  };
  /** @type {(label: string, input: Child) => Child} */
  const field = (label, input) => h('label', null, sub(label), input);
  const periodOptions = [...new Set([...periods, here.around])].map(periodOption);
  return h(
    'form.ask-moment',
    {onsubmit},
    field('Recording', picker({view: 'moment'}, recordings, here.recording)),
    field(
      `Arrival time (${zone}) or sequence number`,
      h('input', {name: 'at', key: here.at, value: shownTime, placeholder: '09:30:00.123', required: '', autocomplete: 'off'}),
    ),
    field('Period', h('select', {name: 'around', value: here.around, onchange}, periodOptions)),
    field('Symbol', h('input', {name: 'symbol', value: here.symbol ?? '', placeholder: 'optional', spellcheck: 'false'})),
    h('button.primary', null, 'Show'),
    download,
  );
}

/**
 * Shows the whole recording, so that the user can choose a time.
 * @param {MomentPlace} here
 * @param {api.Recording} [info]
 */
function overview(here, info) {
  const {data, placeholder} = loadTimeline(here.recording, null, info);
  const chart =
    data &&
    timeline(data, {
      onpick: (time, perPixel) => go({...momentNear(data, time, perPixel), symbol: here.symbol}),
      attrs: imageAttrs('Timeline of the recording'),
    });
  return card('What happened at a moment?', sub('Type a time above, or click the timeline.'), chart ?? placeholder);
}

/**
 * Writes a value of "around" with one significant digit, from 500 µs to 10 minutes.
 * @param {number} milliseconds
 */
function aroundText(milliseconds) {
  const round = clamp(Number(milliseconds.toPrecision(1)), 0.5, 600_000);
  if (round === 0.5) return '500us';
  return round >= 1000 ? `${round / 1000}s` : `${round}ms`;
}

/**
 * @param {MomentPlace} here
 * @param {api.Moment} moment
 * @param {api.Recording} [info]
 */
function periodCard(here, moment, info) {
  const period = {from: millis(moment.from), to: millis(moment.to)};
  const half = (period.to - period.from) / 2;
  const {data, placeholder} = loadTimeline(here.recording, period, info);

  /** @type {(at: string, aroundMillis: number) => void} */
  const zoomTo = (at, aroundMillis) => go(movedTo({...here, around: aroundText(aroundMillis)}, at));
  const zoomIn = () => zoomTo(here.at, half * 0.2);
  const zoomOut = () => zoomTo(here.at, half * 5);
  /** @param {number} direction */
  const pan = direction => go(movedTo(here, iso(millis(moment.at) + direction * half)));
  /** @type {Gestures} */
  const gestures = {
    ondrag: (from, to) => zoomTo(iso(rounded((from + to) / 2, (to - from) / 20)), (to - from) / 2),
    onpick: (time, perPixel) => go(movedTo(here, iso(rounded(time, perPixel)))),
  };
  const onkeydown = keys({'+': zoomIn, '=': zoomIn, '-': zoomOut});
  const attrs = {onkeydown, role: 'application', 'aria-label': 'Timeline of the period'};
  const toolbar = buttons(
    'Zoom',
    button('←', () => pan(-1), {'aria-label': 'Earlier'}),
    button('→', () => pan(1), {'aria-label': 'Later'}),
    button('−', zoomOut, {'aria-label': 'Zoom out'}),
    button('+', zoomIn, {'aria-label': 'Zoom in'}),
  );
  const title = h('h2', null, `${date(moment.at)} ${brief(moment.at)} ${zoneAt(moment.at)}`);
  return h(
    'section.card',
    {key: 'period', 'aria-label': 'Period'},
    h('header', null, title, sub('Click to move the moment. Drag to zoom.'), toolbar),
    summary(moment),
    data ? timeline(data, {...gestures, isLow: true, moment: millis(moment.at), attrs}) : placeholder,
    pricesChart(moment, gestures),
  );
}

/** @param {api.Moment} moment */
function summary(moment) {
  const {from, to, stored, missing, events, burst} = moment;
  const {lines} = moment.lines;
  const repairs = events.filter(event => event.kind === 'repair').length;
  return tiles(
    tile('Messages', number(stored), `in ${duration(secondsBetween(from, to))}, of all symbols`),
    tile(
      heading(lackingWord(events)),
      missing > 0 ? number(missing) : 'none',
      repairs > 0 ? count(repairs, 'repair') : 'no repair',
      missing > 0 && 'bad',
    ),
    lines.length > 1 && lines.map(line => lineTile(lines, line)),
    latencyTile(moment),
    burst && burstTile(burst),
  );
}

/**
 * @param {api.Line[]} lines
 * @param {api.Line} line
 */
function lineTile(lines, line) {
  const {lost, lag} = line.total;
  const detail = [
    lost > 0 && `${number(lost)} lost, `,
    `first in ${firstShare(lines, line)}`,
    lag && `, at most ${duration(lag.max_seconds)} behind`,
  ];
  return tile(
    `Line ${line.line}`,
    line.state.replace('missed messages', 'line loss'),
    detail,
    line.state !== 'on time' && 'warn',
  );
}

/**
 * Shows the latency of the line that came first most often. If no line has one, it uses the venue's times in the messages.
 * @param {api.Moment} moment
 */
function latencyTile({lines: {lines}, clock_offset: offset}) {
  for (const {line, total} of lines.toSorted((a, b) => b.total.first - a.total.first)) {
    if (!total.latency) continue;
    const label = lines.length > 1 ? `Latency of line ${line}` : 'Latency';
    return tile(label, delay(total.latency.median_seconds), `median; at most ${delay(total.latency.max_seconds)}`);
  }
  return offset && tile('Latency', delay(offset.median_seconds), "arrival minus the venue's time");
}

/** @param {NonNullable<api.Moment['burst']>} burst */
function burstTile({messages, window_seconds, time}) {
  const when = `at ${clock(time, 'HH:MM:SS.nnnnnn'.length)}`;
  return messages > 0 && tile('Strongest burst', `${number(messages)} in ${duration(window_seconds)}`, when);
}

/**
 * @param {MomentPlace} here
 * @param {api.Moment} moment
 */
function eventsCard(here, {from, to, events, omitted_events: omitted}) {
  return card(
    'Holes, repairs and restarts',
    omitted > 0 && sub(`Zoom in to see ${count(omitted, 'more event')}.`),
    paged(`moment ${from} ${to}`, events, page => eventTable(page, from, event => movedTo(here, event.from))),
  );
}

/**
 * Shows the book at the start of the period, at the moment, and at the end.
 * @param {api.Moment} moment
 */
function threeBooks({symbol, books, from, at, to}) {
  if (!books) return null;
  const depth = 5;
  return h(
    'div.three',
    null,
    smallBookCard(`${symbol} before`, books.before, {depth, tools: sub(brief(from))}),
    smallBookCard(`${symbol} at the moment`, books.at, {depth, tools: sub(brief(at))}),
    smallBookCard(`${symbol} after`, books.after, {depth, tools: sub(brief(to))}),
  );
}
