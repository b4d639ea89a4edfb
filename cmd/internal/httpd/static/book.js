// The view Book shows the order book and the trades of a symbol, live or at any time of a recording.
// The URL has the recording, "symbol", and "at" as "live" or a time of the venue.
// The node reads a typed time such as 09:30, and the URL then gets the exact one.

import {button, card, empty, h, keys, sub, table, tile, tiles} from './dom.js';
import {dollars, errorText, number, sentence} from './format.js';
import {bestLevels, ladder, lastTradeOf} from './levels.js';
import {follow, unfollow} from './live.js';
import {costlyLoader, liveMaxAge, loader, redraw} from './node.js';
import {paged} from './pages.js';
import {go, href, queryOf, replace} from './place.js';
import {loadArchive, missingArchive, newestFirst, picker} from './recordings.js';
import {clock, date, exact, isExact, iso, unixSecond} from './time.js';

/** @import * as api from '../api.d.ts' */
/** @import {Child, Tone} from './dom.js' */
/** @import {Subscription} from './live.js' */
/** @import {CostlyLoader, Loader} from './node.js' */
/** @import {Place} from './place.js' */

/**
 * These are the parameters of the URL with their defaults. An empty "at" means the end of the recording.
 * @typedef {{view: 'book', recording: string, symbol: string, at: string}} BookPlace
 */

/**
 * A state is the status line above the book. Unless `isValid` is set, the book may be wrong or old, and is shown faintly.
 * @typedef {{tone: Tone, word: string, text: string, isValid?: boolean}} State
 */

/**
 * @typedef {object} Source is a live connection or a time of a recording.
 * @property {State} state
 * @property {api.Book | null} [book]
 * @property {boolean} [isLive]
 * @property {boolean} [isIntact] The recording has no known fault, but may be only a part of its session.
 */

/** @typedef {{controls: Child, source?: Source | null}} Content */

const depth = 10;
const symbolsPerPage = 16;
const triesPerChannel = 3; // see defaultRecording
const symbolsReloadMillis = 5000; // while a recording has no symbol yet
const closedMaxAgeMillis = 30_000; // of the times of a recording that no longer grows
const tradeTable = table("Venue's time", '#Price', '#Size', 'Kind', '#Sequence');
const protocols = 'Books need Nasdaq ITCH 5.0, Cboe PITCH, NYSE Pillar Integrated, CME MDP 3.0, or IEX DEEP+, DEEP or TOPS.';

/** @type {Partial<Record<string, State>>} by the state that the node names in each WebSocket frame */
const liveStates = {
  loading: {tone: 'idle', word: 'Loading', text: 'The node is building the books of the day.'},
  live: {tone: 'good', word: 'Live', text: '', isValid: true},
  quiet: {
    tone: 'warn',
    word: 'Quiet',
    text: 'No message has arrived for 5 s. The feed or the capture may have failed.',
    isValid: true,
  },
  delayed: {tone: 'warn', word: 'Delayed', text: 'The book is not current. The node waits for a repair, or has a backlog.'},
  stopped: {tone: 'warn', word: 'Not live', text: 'No capture writes the recording.'},
  ended: {tone: 'idle', word: 'Not live', text: 'The session has ended.'},
};

/** @type {Partial<Record<string, string>>} by the status of a book */
const remarks = {
  halted: 'Trading is halted, or orders wait for an auction.',
  crossed: 'The book is crossed, although the symbol is trading.',
};

/** @type {Loader<api.BookSpan>} */
const loadSpan = loader();

/** @type {CostlyLoader<api.BookAt>} */
const loadBook = costlyLoader();

/** @type {CostlyLoader<api.Symbols>} */
const loadSymbols = costlyLoader();

/** @type {Set<string>} the recordings whose messages have turned out to be of a protocol without books */
const bookless = new Set();

/** what the user has typed into the symbol field, until a symbol is chosen */
let prefix = '';
addEventListener('hashchange', () => {
  prefix = '';
});

/**
 * @param {api.NodeStatus} status
 * @param {Place} here
 * @returns {Child}
 */
export function bookView(status, here) {
  const {controls, source} = status.relay ? fromRelay(here) : fromArchive(here);
  if (!source?.isLive) unfollow();
  if (!source) return controls;
  const {tone, word, text, isValid} = stateOf(source);
  return [
    controls,
    h('p.note.state', {class: tone}, h('strong', {role: 'status'}, word), text),
    source.book && h('div.book', {class: !isValid && 'stale'}, bookCards(source.book)),
  ];
}

/**
 * A relay is a node without an archive, which passes on the live books of another node.
 * @param {Place} here
 * @returns {Content}
 */
function fromRelay(here) {
  if (here.symbol) return {controls: card('Book', symbolField(here)), source: liveSource(null, here.symbol)};
  const advice = empty('Type a symbol, and press Enter. The console of the relayed node lists the symbols.');
  return {controls: card('Book', symbolField(here), advice)};
}

/**
 * Returns the newest recording that may have books, and prefers those that have lost no message.
 * Only a request shows whether a recording has books, so a channel is given up after a few that have none.
 * @param {api.Recording[]} recordings
 */
function defaultRecording(recordings) {
  const failed = recordings.filter(r => bookless.has(r.name));
  const candidates = recordings.filter(r => {
    const isGivenUp = failed.filter(other => other.channel === r.channel).length >= triesPerChannel;
    const isFromUnknownSender = r.stranger;
    return !isFromUnknownSender && !bookless.has(r.name) && !isGivenUp;
  });
  const withoutLoss = candidates.find(r => r.missing === r.awaited); // Awaited messages are still being requested.
  return (withoutLoss ?? candidates.at(0))?.name;
}

/**
 * @param {Place} place
 * @returns {Content}
 */
function fromArchive(place) {
  const archive = loadArchive();
  if (!archive.data) return {controls: missingArchive(archive.error)};
  // A line copy has one line of a feed as it was received. Books come from the merged recording.
  const recordings = newestFirst(archive.data.recordings).filter(r => !r.line_copy && r.messages > 0);
  const names = recordings.map(r => r.name).filter(name => !bookless.has(name));
  const isReplaced = bookless.has(place.recording ?? '');
  const recording = place.recording && !isReplaced ? place.recording : defaultRecording(recordings);
  if (!recording) {
    const others = names.length > 0 && picker({view: 'book'}, names, '');
    return {controls: card('Book', others, empty(`No recent recording has order books. ${protocols}`))};
  }

  const info = recordings.find(r => r.name === recording);
  const isGrowing = info?.state === 'live';
  const {data: span, error} = spanOf(recording, isGrowing);
  const hasNoBooks = error?.includes('order books need'); // This is the text of books.ErrNoBooks in the node.
  if (hasNoBooks) {
    bookless.add(recording);
    return fromArchive(place); // It now chooses another recording.
  }

  const {listed, whyUnlisted} = span ? symbolsOf(recording) : {whyUnlisted: spanProblem(error, recording)};
  const here = withDefaults(place, recording, isGrowing, listed);
  const source = sourceAt(here, span);
  const controls = card(
    'Book',
    [picker({view: 'book'}, names, recording), symbolField(here)],
    isReplaced && empty(`${place.recording} has no order books, so this is ${recording}. ${protocols}`),
    listed ? symbolList(here, listed.symbols) : empty(whyUnlisted),
    here.symbol && span && timeControls(here, span, isGrowing, source?.book),
  );
  return {controls, source: source && {...source, isIntact: info?.verdict === 'intact'}};
}

/**
 * Loads the first and the last time of a recording.
 * @param {string} recording
 * @param {boolean} isGrowing
 */
function spanOf(recording, isGrowing) {
  const url = `book?${queryOf({recording})}`;
  const loaded = loadSpan(url, isGrowing ? liveMaxAge : closedMaxAgeMillis);
  return loaded.url === url ? loaded : {}; // Until the answer arrives, a loader returns that of its previous URL.
}

/** @type {(error: string | undefined, recording: string) => string} */
const spanProblem = (error, recording) => (error ? errorText(error, recording) : 'The recording is loading.');

/**
 * @param {string} recording
 * @returns {{listed?: api.Symbols, whyUnlisted: string}}
 */
function symbolsOf(recording) {
  const url = `book?${queryOf({recording})}&symbols`;
  const loaded = loadSymbols(url);
  if (loaded.url !== url) return {whyUnlisted: 'The symbols are loading.'};
  if (loaded.error) return {whyUnlisted: errorText(loaded.error, recording)};
  if (loaded.data?.symbols.length) return {listed: loaded.data, whyUnlisted: ''};
  loaded.reloadAt ??= performance.now() + symbolsReloadMillis;
  return {whyUnlisted: 'No message has named a symbol yet.'};
}

/**
 * Without a symbol, the view shows the largest book, at the time at which the node has ranked the books.
 * @param {Place} place
 * @param {string} recording
 * @param {boolean} isGrowing
 * @param {api.Symbols} [listed]
 * @returns {BookPlace}
 */
function withDefaults(place, recording, isGrowing, listed) {
  const symbol = place.symbol ?? listed?.symbols[0] ?? '';
  const pastDefault = place.symbol ? '' : (listed?.ranked_at ?? '');
  return {view: 'book', recording, symbol, at: place.at ?? (isGrowing ? 'live' : pastDefault)};
}

/**
 * @param {BookPlace} here
 * @param {string[]} symbols
 */
function symbolList(here, symbols) {
  const matching = symbols.filter(symbol => symbol.startsWith(prefix));
  /** @type {(symbol: string) => Child} */
  const link = symbol =>
    h('a', {key: symbol, href: href({...here, symbol}), 'aria-current': symbol === here.symbol ? 'true' : null}, symbol);
  const links = paged(`symbols ${here.recording} ${prefix}`, matching, page => page.map(link), symbolsPerPage);
  const none = sub(`No listed symbol begins with ${prefix}.`);
  return h('div.symbols', {role: 'group', 'aria-label': 'Symbols'}, matching.length > 0 ? links : none);
}

/**
 * The field is empty after each choice, so that it is ready for the next search.
 * @param {Place} here
 */
function symbolField(here) {
  const choose = () => {
    if (prefix) go({...here, symbol: prefix});
  };
  return h('input', {
    name: 'symbol',
    placeholder: 'Find a symbol',
    'aria-label': 'Symbol',
    maxlength: 8,
    spellcheck: 'false',
    value: prefix,
    oninput: event => {
      prefix = event.target.value.trim().toUpperCase();
      redraw();
    },
    onkeydown: keys({Enter: choose}),
  });
}

/**
 * @param {BookPlace} here
 * @param {api.BookSpan} span
 * @param {boolean} isGrowing
 * @param {api.Book | null | undefined} book
 */
function timeControls(here, span, isGrowing, book) {
  const isLive = here.at === 'live';
  const at = isExact(here.at) ? here.at : span.last_time;
  const isTyped = here.at && !isExact(here.at);
  const shownTime = isTyped ? here.at : exact(at);
  const toggleLive = () => go({...here, at: isLive ? (book?.time ?? span.last_time) : 'live'});
  return h(
    'div.controls',
    null,
    (isGrowing || isLive) && button('Live', toggleLive, {'aria-pressed': String(isLive)}),
    sub(clock(span.first_time)),
    timeSlider(here, span, at),
    sub(clock(span.last_time)),
    h('input', {
      name: 'at',
      placeholder: 'HH:MM:SS.fraction',
      'aria-label': "Time by the venue's clock",
      value: isLive ? '' : shownTime,
      onchange: event => go({...here, at: event.target.value.trim()}),
    }),
  );
}

/**
 * The slider moves in whole seconds. Its ends stand for the exact times of the first and the last message.
 * @param {BookPlace} here
 * @param {api.BookSpan} span
 * @param {api.Time} at
 */
function timeSlider(here, {first_time: first, last_time: last}, at) {
  const min = unixSecond(first);
  const max = unixSecond(last) + 1;
  /** @param {number} second */
  const timeOf = second => {
    if (second <= min) return first;
    return second >= max ? last : iso(second * 1000);
  };
  return h('input', {
    type: 'range',
    'aria-label': 'Time of the day',
    'aria-valuetext': clock(at),
    min,
    max,
    value: at === last ? max : unixSecond(at),
    oninput: event => replace({...here, at: timeOf(Number(event.target.value))}), // A drag must not fill the history.
  });
}

/**
 * @param {BookPlace} here
 * @param {api.BookSpan | undefined} span is missing while the recording is loading.
 */
function sourceAt(here, span) {
  if (!here.symbol) return null;
  const [channel] = here.recording.split('/');
  if (here.at === 'live') return liveSource(channel, here.symbol);
  return span ? pastSource(here) : null;
}

/**
 * @param {string | null} channel is null for a relay.
 * @param {string} symbol
 * @returns {Source | null} A hidden tab has no source, so that it holds no connection.
 */
function liveSource(channel, symbol) {
  if (document.hidden) return null;
  const subscription = follow(channel, symbol);
  const {book, trades} = subscription;
  return {
    isLive: true,
    state: liveState(subscription),
    book: book && {...book, bids: bestLevels('bids', book.bids, depth), asks: bestLevels('asks', book.asks, depth), trades},
  };
}

/**
 * @param {Subscription} subscription
 * @returns {State}
 */
function liveState({frame, book, problem}) {
  if (problem) return {tone: 'bad', word: 'Disconnected', text: `${sentence(problem)}The page keeps trying.`};
  if (!frame) return {tone: 'idle', word: 'Connecting', text: ''};
  const state = liveStates[book ? frame.state : 'loading'] ?? {tone: 'warn', word: 'Not live', text: frame.state};
  return book ? {...state, text: `${state.text} This is ${frame.recording} up to message ${frame.seq}.`} : state;
}

/**
 * @param {BookPlace} here
 * @returns {Source}
 */
function pastSource(here) {
  const {recording, symbol, at} = here;
  const url = `book?${queryOf({recording, symbol, depth, at})}`;
  const {data: book, error = '', reloadAt, url: loadedURL} = loadBook(url);
  if (loadedURL !== url) {
    // The book of another time stays on the page, so that it does not flicker during a drag.
    const isSameBook = book?.symbol === symbol && book.recording === recording;
    return {book: isSameBook ? book : null, state: {tone: 'idle', word: 'Loading', text: 'The node reads the recording.'}};
  }
  const willRetry = Boolean(reloadAt); // The node is busy or unreachable.
  if (willRetry) return {state: {tone: 'idle', word: 'Loading', text: sentence(error)}};
  if (!book) return {state: {tone: 'warn', word: 'No book', text: errorText(error, recording)}};
  if (at && !isExact(at)) replace({...here, at: book.at}); // The URL gets the exact form of a typed time.
  const text = `This is the book of ${date(book.at)} at ${exact(book.at)}, by the venue's clock.`;
  return {book, state: {tone: 'info', word: 'Recorded', text, isValid: true}};
}

/**
 * Adds the status of the book to the state of its source.
 * @param {Source} source
 * @returns {State}
 */
function stateOf({state, book, isIntact}) {
  if (!book) return state;
  /** @type {(tone: Tone, status: string, remark: string) => State} */
  const amended = (tone, status, remark) => ({tone, word: `${state.word}, ${status}`, text: `${remark} ${state.text}`});
  if (book.status === 'degraded') {
    // Most capture files begin within a session, so the fault says that the messages from 1 on are missing.
    // That is no reason for an alarm.
    const isOnlyLateJoin = isIntact && state.isValid && book.fault?.startsWith('the messages 1..');
    if (!isOnlyLateJoin) return amended('bad', 'degraded', `The levels may differ from the venue's: ${book.fault}.`);
    const text = 'The recording begins within the session, so the levels lack older orders.';
    return {...amended('warn', 'degraded', text), isValid: true};
  }
  if (book.status === 'unknown') {
    return amended(state.isValid ? 'idle' : state.tone, 'unknown symbol', 'No message has named the symbol yet.');
  }
  const warning = remarks[book.status];
  if (!warning) return state;
  return {...amended(state.tone === 'bad' ? 'bad' : 'warn', book.status, warning), isValid: state.isValid};
}

/** @type {(label: string, priced?: api.Level) => Child} */
const priceTile = (label, priced) =>
  priced ? tile(label, dollars(priced.price), `size ${number(priced.size)}`) : tile(label, '–');

/**
 * @param {api.Level} [bid]
 * @param {api.Level} [ask]
 */
function spreadTile(bid, ask) {
  if (!bid || !ask) return tile('Spread', '–');
  return tile('Spread', dollars(ask.price - bid.price), `around ${dollars((ask.price + bid.price) / 2)}`);
}

/** @param {api.Book} book */
function lastChangeTile({time, seq}) {
  if (!time) return tile('Last change', '–');
  return tile('Last change', clock(time, 'HH:MM:SS.nnn'.length), `by the venue's clock, message ${seq}`);
}

/** @param {api.Book} book */
function bookCards(book) {
  const bid = book.bids.at(0);
  const ask = book.asks.at(0);
  const assumption = `Without a definition, the depth ${book.assumed_depth} is assumed, and prices are unscaled.`;
  const trades = book.trades.toReversed().map(tradeRow);
  return [
    tiles(
      priceTile('Best bid', bid),
      priceTile('Best ask', ask),
      spreadTile(bid, ask),
      priceTile('Last trade', lastTradeOf(book)),
      lastChangeTile(book),
    ),
    card(
      `Levels of ${book.symbol}`,
      null,
      ladder(book.bids, book.asks),
      book.assumed_depth ? h('p.hint', null, assumption) : null,
    ),
    card('Latest trades', null, trades.length > 0 ? tradeTable.of(trades, {class: 'trades'}) : empty('No trade is known.')),
  ];
}

/** @param {api.Trade} trade */
function tradeRow({seq, id, time, price, size, kind}) {
  const shownPrice = typeof price === 'number' ? dollars(price) : '–';
  return tradeTable.row({key: `${seq} ${id} ${price} ${kind}`}, exact(time), shownPrice, number(size), kind, seq);
}
