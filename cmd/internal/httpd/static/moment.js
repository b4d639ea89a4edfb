// The view Moment shows what happened around a time: the traffic, the lines, the messages and the book.
// The URL has the recording, "at" as a time or a sequence number, "around", "symbol", and the selected message as "seq".
// The messages of an SBE packet share their sequence number, so "part" counts them.
import {h, brief, button, card, clamp, clock, count, date, delay, duration, empty, exact, iso, millis, nanos, note, number,
  pill, sentence, sub, table, tile, tiles, zoneAt} from './dom.js';
import {archive, go, lookLoader, place, redraw, replace} from './node.js';
import {loadTimeline, timeline} from './chart.js';
import {eventTable, keys, missingArchive, momentNear, newestFirst, picker, rounded} from './day.js';
import {dollars, errorText, isExact, levels} from './book.js';
import {commandsCard} from './commands.js';
import {firstShare, secondsCard} from './lines.js';
import {pricesChart} from './prices.js';
import {paged} from './pages.js';

const periods = ['500us', '5ms', '20ms', '100ms', '500ms', '1s', '4s', '15s', '1m', '10m', '1h'];
const margin = 10; // With fewer messages left on one side, the next ones are loaded.
const messages = table('Arrival', 'Line', 'Message');
const load = lookLoader();
const isSeq = text => /^\d+$/.test(text);

export function momentView(status, here) {
  step = null;
  if (!archive().data) return missingArchive(archive());
  const recordings = newestFirst(archive().data.recordings);
  const recording = here.recording ?? recordings[0]?.name;
  if (!recording) return empty('The archive has no recording yet.');
  const now = {...here, recording, around: here.around ?? '1s'}, info = recordings.find(r => r.name === recording);
  const {moment, isCurrent, problem} = now.at ? loadMoment(now, info) : {};
  const form = h('section.card', {key: 'form'}, askForm(now, recordings, info, isCurrent && moment), problem);
  if (!moment) return [form, !now.at || problem ? overview(now, info) : empty('The moment is loading.')];
  const fault = Object.values(moment.books ?? {}).find(book => book.fault)?.fault;
  return [form, h('div.view', {key: 'moment', class: !isCurrent && 'loading'},
    periodCard(now, moment, info),
    moment.withheld ? note('info', sentence(moment.withheld)) : stepper(now, moment),
    moment.notes.map(text => note('idle', sentence(text))),
    fault && note('warn', `The levels may differ from the venue's: ${fault}.`),
    moment.books && threeBooks(moment),
    secondsCard(moment.lines),
    moment.events.length > 0 && card('Holes, repairs and restarts',
      moment.omitted_events > 0 && sub(`Zoom in to see ${count(moment.omitted_events, 'more event')}.`),
      paged(`moment ${moment.from} ${moment.to}`, moment.events, page => eventTable(moment, page, e => at(now, e.from)))),
    commandsCard('period', moment.commands, moment.missing > 0))];
}

// at returns the place of another time, in which no message is selected yet.
const at = (now, time, around = now.around) => ({view: 'moment', recording: now.recording, at: time, around, symbol: now.symbol});

let wanted = {}, shown = null; // the query of the last request, and the last answer with its query

// loadMoment keeps the last answer on the page while the next one loads. Only a step near the end of its messages needs a request.
function loadMoment(now, info) {
  const asks = query => ['recording', 'around', 'symbol'].every(name => query[name] === now[name]);
  const isShown = () => shown && asks(shown.query) && (now.at === shown.query.at || now.at === shown.moment.at && !isSeq(shown.query.at));
  const {recording, around, symbol, seq} = now;
  if (!isShown()) wanted = {recording, at: now.at, around, symbol, seq};
  else if (needsMore(shown.moment, now)) wanted = wanted === shown.query && wanted.seq !== seq ? {...wanted, seq} : wanted;
  else wanted = shown.query;
  const url = `moment?${new URLSearchParams(Object.entries(wanted).filter(([, value]) => value))}`, loaded = load(url);
  const {data, error, again} = loaded.url === url ? loaded : {};
  if (error) return {problem: again ? note('idle', sentence(error)) : note('warn', errorText(error, recording))};
  if (data) shown = {query: wanted, moment: data};
  if (data && info?.state === 'live' && millis(data.to) > millis(info.last_time)) loaded.again ??= performance.now() + 2000;
  // A typed time may mean another one tomorrow, or on another node.
  if (isShown() && !isSeq(now.at) && now.at !== shown.moment.at) replace({...now, at: shown.moment.at});
  return {moment: shown?.query.recording === recording && shown.moment, isCurrent: isShown()};
}

function needsMore({messages, earlier, later}, {seq}) {
  const below = seq && messages.filter(m => BigInt(m.seq) < toSeq(seq)).length;
  return seq && (earlier && below < margin || later && messages.length - below <= margin);
}
const toSeq = text => isSeq(text) ? BigInt(text) : 0n;

function askForm(now, recordings, info, moment) {
  const hasDays = info && millis(info.last_time) - millis(info.first_time) > 23 * 36e5;
  const time = isExact(now.at) ? `${hasDays ? `${date(now.at)} ` : ''}${brief(now.at)}` : now.at ?? '';
  const submit = ({elements}) => {
    const typed = elements.at.value.trim(), symbol = elements.symbol.value.trim().toUpperCase();
    go(at({...now, symbol}, typed === time ? now.at : typed, elements.around.value));
  };
  const onsubmit = e => {
    e.preventDefault();
    document.activeElement.blur(); // The arrow keys then step through the messages.
    submit(e.target);
  };
  const field = (label, input) => h('label', null, sub(label), input);
  const pcap = moment && !moment.withheld && moment.stored > 0 &&
    `pcap?${new URLSearchParams({recording: now.recording, from: moment.from, to: moment.to})}`;
  return h('form.ask-moment', {onsubmit},
    field('Recording', picker({view: 'moment'}, recordings.map(r => r.name), now.recording)),
    field(`Arrival time (${zoneAt(isExact(now.at) ? now.at : info?.first_time ?? Date.now())}) or sequence number`,
      h('input', {name: 'at', key: now.at, value: time, placeholder: '09:30:00.123', required: '', autocomplete: 'off'})),
    field('Period', h('select', {name: 'around', value: now.around, onchange: e => now.at && submit(e.target.form)},
      [...new Set([...periods, now.around])].map(text =>
        h('option', {key: text, value: text}, `± ${text.replace(/[a-z]+$/, unit => ` ${{us: 'µs', m: 'min'}[unit] ?? unit}`)}`)))),
    field('Symbol', h('input', {name: 'symbol', value: now.symbol ?? '', placeholder: 'optional', spellcheck: 'false'})),
    h('button.primary', null, 'Show'),
    pcap && h('a.button.end', {href: pcap}, 'Download the pcap'));
}

// overview lets the user choose a time.
function overview(now, info) {
  const {data, placeholder} = loadTimeline(now.recording, null, info);
  const onpick = (time, perPixel) => go({...momentNear(data, time, perPixel), symbol: now.symbol});
  return card('What happened at a moment?', sub('Type a time above, or click the timeline.'),
    placeholder ?? timeline(data, {onpick, attrs: {tabindex: null, role: 'img', 'aria-label': 'Timeline of the recording'}}));
}

function periodCard(now, moment, info) {
  const from = millis(moment.from), to = millis(moment.to), half = (to - from) / 2;
  const {data, placeholder} = loadTimeline(now.recording, {from, to}, info);
  const around = length => `${clamp(Number(length.toPrecision(1)), 0.5, 6e5)}ms`.replace(/000ms$/, 's').replace('0.5ms', '500us');
  const zoomBy = factor => go(at(now, now.at, around(half * factor)));
  const pan = share => go(at(now, iso(millis(moment.at) + share * half)));
  const ondrag = (a, b) => go(at(now, iso(rounded((a + b) / 2, (b - a) / 20)), around((b - a) / 2)));
  const onpick = (time, perPixel) => go(at(now, iso(rounded(time, perPixel))));
  const onkeydown = keys({'+': () => zoomBy(0.2), '=': () => zoomBy(0.2), '-': () => zoomBy(5)});
  return h('section.card', {key: 'period', 'aria-label': 'Period'},
    h('header', null, h('h2', null, `${date(moment.at)} ${brief(moment.at)} ${zoneAt(moment.at)}`),
      sub('Click to move the moment. Drag to zoom.'),
      h('div.buttons', {role: 'group', 'aria-label': 'Zoom'},
        button('←', () => pan(-1), {'aria-label': 'Earlier'}), button('→', () => pan(1), {'aria-label': 'Later'}),
        button('−', () => zoomBy(5), {'aria-label': 'Zoom out'}), button('+', () => zoomBy(0.2), {'aria-label': 'Zoom in'}))),
    summary(moment),
    placeholder ?? timeline(data, {isLow: true, moment: millis(moment.at), ondrag, onpick,
      attrs: {onkeydown, role: 'application', 'aria-label': 'Timeline of the period'}}),
    moment.prices && pricesChart(moment, {ondrag, onpick}));
}

function summary({from, to, stored, missing, events, burst, clock_offset: offset, lines: {lines}}) {
  const repairs = events.filter(e => e.kind === 'repair').length;
  const lineTile = ({line, state, total}) => tile(`Line ${line}`, state,
    [total.lost > 0 && `${number(total.lost)} missed, `, `first in ${firstShare({lines}, {total})}`,
      total.lag && `, at most ${duration(total.lag.max_seconds)} behind`], state !== 'on time' && 'warn');
  const fastest = lines.filter(line => line.total.latency).toSorted((a, b) => b.total.first - a.total.first)[0];
  return tiles(
    tile('Messages', number(stored), `in ${duration(Number(nanos(to) - nanos(from)) / 1e9)}, of all symbols`),
    tile('Missing', missing ? number(missing) : 'none', repairs ? count(repairs, 'repair') : 'no repair', missing && 'bad'),
    lines.length > 1 && lines.map(lineTile),
    fastest && tile(lines.length > 1 ? `Latency of line ${fastest.line}` : 'Latency', delay(fastest.total.latency.median_seconds),
      `median; at most ${delay(fastest.total.latency.max_seconds)}`),
    !fastest && offset && tile('Latency', delay(offset.median_seconds), "arrival minus the venue's time"),
    burst?.messages > 0 && tile('Strongest burst', `${number(burst.messages)} in ${duration(burst.window_seconds)}`, `at ${clock(burst.time, 15)}`));
}

let step = null; // selects a message so many places further, while the page lists messages

addEventListener('keydown', e => {
  const isFree = step && place().view === 'moment' && !e.target.matches('input, select');
  if (isFree) keys({ArrowLeft: () => step(-1), ArrowRight: () => step(1)})(e);
});

// indexOf returns the place of the selected message. At first, that is the last one up to the moment.
function indexOf(moment, now) {
  const {messages} = moment, {seq, part} = now;
  const found = seq ? messages.findIndex(m => BigInt(m.seq) >= toSeq(seq)) : messages.findLastIndex(m => !isAfter(m, moment, now));
  return clamp(found + (parseInt(part) || 0), 0, messages.length - 1);
}

const isAfter = (m, moment, now) => isSeq(now.at) ? BigInt(m.seq) > BigInt(now.at) : nanos(m.time) > nanos(moment.at);

function stepper(now, moment) {
  const list = moment.messages, title = moment.symbol ? `Messages of ${moment.symbol}` : 'Messages';
  if (!list.length) return card(title, null, empty('The period has none.'));
  const chosen = indexOf(moment, now), message = list[chosen];
  const select = i => {
    const {seq} = list[i];
    replace({...now, seq, part: i - list.findIndex(m => m.seq === seq)});
    redraw(); // The next key may come before the event of the new URL.
  };
  step = by => select(clamp(chosen + by, 0, list.length - 1));
  const rows = innerWidth > 900 ? 9 : 5, first = clamp(chosen - (rows - 1) / 2, 0, Math.max(0, list.length - rows));
  const row = (m, i) => messages.row({class: isAfter(m, moment, now) ? 'action after' : 'action',
    'aria-selected': String(first + i === chosen), onclick: () => select(first + i)},
    exact(m.time), m.repaired ? 'repair' : m.line, h('code', null, inRow(m.text)));
  const turn = (text, by) => button(text, () => step(by), {disabled: list[chosen + by] ? null : ''});
  const before = chosen > 0 ? list[chosen - 1].book : !moment.earlier && moment.books?.before;
  const isAtEdge = chosen === 0 && !moment.earlier || chosen === list.length - 1 && !moment.later;
  const tip = !moment.symbol ? sub('Type a symbol to see its book.')
    : isAtEdge ? sub('A longer period has more messages.') : h('span.sub.keys', null, 'The keys ← and → step too.');
  return h('div.steps', {class: message.book && 'with-book'},
    card(title,
      [tip, h('div.buttons', {role: 'group', 'aria-label': 'Step'}, turn('← Previous', -1), turn('Next →', 1))],
      messages.of(list.slice(first, first + rows).map(row), {class: 'messages', role: 'grid', tabindex: 0,
        onkeydown: keys({ArrowUp: () => step(-1), ArrowDown: () => step(1)})}),
      h('div.chosen', {'aria-live': 'polite'}, isSeq(now.at) && !now.seq && String(message.seq) !== now.at && h('b', null, `Message ${now.at} is missing, or of another symbol. `),
        sub(origin(message, moment)), h('code', null, message.text))),
    message.book && bookCard('Book after this message', null, withChanges(message.book, before, 9), lastTrade(message.book)));
}

// inRow begins with the fields that a trader looks for, because a row cuts off the rest. The selected message is shown as it is.
function inRow(text) {
  const [type, ...fields] = text.replace(/\w+=\[|[{}\]]/g, '').split(/ (?=\w+=)/); // A row leaves out the brackets of SBE groups.
  const isKey = field => /(side|size|shares|qty|price|px|entrytype|updateaction|pricelevel)$/i.test(field.split('=')[0]);
  return [h('b', null, type), fields.filter(isKey).map(field => ` ${field}`),
    h('span', null, fields.filter(field => !isKey(field)).map(field => ` ${field}`))];
}

function origin(m, moment) {
  const distance = Number(nanos(m.time) - nanos(moment.at)) / 1e9;
  return [`Message ${m.seq} `, m.repaired ? 'was repaired. It belongs about ' : `arrived on line ${m.line}, `,
    distance ? `${duration(Math.abs(distance))} ${distance < 0 ? 'before' : 'after'} the moment. ` : 'at the moment. ',
    m.venue_time && `The venue's time is ${exact(m.venue_time)}.`];
}

function lastTrade({trades}) {
  const last = trades.findLast(t => t.price != null && t.kind !== 'broken');
  return last && h('p.hint', null, `Last trade: ${number(last.size)} at ${dollars(last.price)}`,
    sub(`${exact(last.time)} by the venue's clock`));
}

// withChanges compares the best levels with those of an earlier book. A removed level stays, with the size 0.
// The node sends more levels than are shown, so that one that only moves into view is not taken for new.
function withChanges(book, before, depth) {
  const side = (name, sign) => {
    const old = new Map((before || book)[name].map(level => [level.price, level.size]));
    const sizes = new Map([...[...old.keys()].map(price => [price, 0]), ...book[name].map(level => [level.price, level.size])]);
    return [...sizes].sort(([a], [b]) => sign * (a - b)).slice(0, depth)
      .map(([price, size]) => ({price, size, change: size - (old.get(price) ?? 0)}));
  };
  return {...book, bids: side('bids', -1), asks: side('asks', 1)};
}

const bookCard = (title, tools, book, ...more) => h('div.small', {key: title},
  card(title, [['halted', 'crossed', 'degraded'].includes(book.status) && pill('warn', book.status), tools], levels(book), more));

const threeBooks = ({symbol, books, from, at, to}) => h('div.three', null,
  [['before', books.before, from], ['at the moment', books.at, at], ['after', books.after, to]].map(([when, book, time]) =>
    bookCard(`${symbol} ${when}`, sub(brief(time)), withChanges(book, null, 5))));
