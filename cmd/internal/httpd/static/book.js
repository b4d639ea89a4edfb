// The view Book shows the order book and the trades of a symbol, live or at any time of a recording.
// In the URL, "at" is "live" or a time of the venue. The node reads a typed time, and the URL then gets the exact one.
import {h, button, card, clock, date, empty, exact, iso, note, number, sentence, sub, table, tile, tiles} from './dom.js';
import {archive, go, href, loader, lookLoader, redraw, replace} from './node.js';
import {keys, missingArchive, newestFirst, picker} from './day.js';
import {follow, unfollow} from './live.js';
import {paged} from './pages.js';

const depth = 10, retryAfter = 1000;
const ladder = table('#Bid size', '#Bid', '#Ask', '#Ask size');
const trades = table("Venue's time", '#Price', '#Size', 'Kind');
const askForSymbol = empty('Type a symbol, and press Enter. The console of the relayed node lists the symbols.');
const symbolsPerPage = 16, triesPerChannel = 3;
const loadSpan = loader(), loadBook = lookLoader(), loadSymbols = lookLoader();
const bookless = new Set(); // the names of recordings whose messages have turned out to be of another protocol
const protocols = 'Books need Nasdaq ITCH 5.0, Cboe PITCH, NYSE Pillar Integrated, CME MDP 3.0, or IEX DEEP+, DEEP or TOPS.';

// A state is a tone, a word, a text, and whether the levels may be shown as valid.
const state = (tone, word, text, valid = false) => ({tone, word, text, valid});
const sourceStates = {
  loading: state('idle', 'Loading', 'The node is building the books of the day.'),
  live: state('good', 'Live', '', true),
  quiet: state('warn', 'Quiet', 'No message has arrived for 5 s. The feed or the capture may have failed.', true),
  delayed: state('warn', 'Delayed', 'The book is not current. The node waits for a repair, or has a backlog.'),
  stopped: state('warn', 'Not live', 'No capture writes the recording.'),
  ended: state('idle', 'Not live', 'The session has ended.'),
};
const remarks = {
  halted: 'Trading is halted, or orders wait for an auction.',
  crossed: 'The book is crossed, although the symbol is trading.',
};

export const dollars = new Intl.NumberFormat('en-US', {minimumFractionDigits: 2, maximumFractionDigits: 9}).format;
// An error may begin with the name of the recording, which must not get a capital letter.
export const errorText = (error, recording) => error.startsWith(recording) ? `${error}.` : sentence(error);

export function bookView(status, here) {
  const {controls, found} = status.relay ? relayed(here) : archived(here);
  if (!found?.followed) unfollow();
  if (!found) return controls;
  const {tone, word, text, valid} = judge(found);
  return [
    controls,
    h('p.note.state', {class: tone}, h('strong', {role: 'status'}, word), text),
    found.book && h('div.book', {class: !valid && 'stale'}, bookCards(found.book)),
  ];
}

function relayed(here) {
  return {
    controls: card('Book', symbolField(here), !here.symbol && askForSymbol),
    found: here.symbol && liveBook(null, here.symbol),
  };
}

// firstChoice returns the newest recording that may have books. It prefers those that lack no message.
function firstChoice(recordings) {
  const tried = recordings.filter(r => bookless.has(r.name));
  const isPromising = r => !bookless.has(r.name) && tried.filter(t => t.channel === r.channel).length < triesPerChannel;
  const candidates = recordings.filter(r => !r.stranger && isPromising(r));
  return (candidates.find(r => r.missing === r.awaited) ?? candidates[0])?.name;
}

function archived(here) {
  if (!archive().data) return {controls: missingArchive(archive())};
  const recordings = newestFirst(archive().data.recordings).filter(r => !r.line_copy && r.messages);
  const names = recordings.map(r => r.name).filter(name => !bookless.has(name));
  const isReplaced = bookless.has(here.recording);
  const recording = isReplaced || !here.recording ? firstChoice(recordings) : here.recording;
  if (!recording) {
    return {controls: card('Book', names.length > 0 && picker({view: 'book'}, names, ''),
      empty(`No recent recording has order books. ${protocols}`))};
  }
  const growing = recordings.some(r => r.name === recording && r.state === 'live');
  const url = `book?${new URLSearchParams({recording})}`, loaded = loadSpan(url, growing ? 1900 : 30000);
  const {data: span, error} = loaded.url === url ? loaded : {};
  if (error?.includes('order books need')) {
    bookless.add(recording);
    return archived(here);
  }
  const choice = picker({view: 'book'}, names, recording);
  const list = span ? symbolsOf(recording) : {text: error ? errorText(error, recording) : 'The recording is loading.'};
  const symbol = here.symbol ?? list.symbols?.[0];
  const at = here.at ?? (growing ? 'live' : !here.symbol && list.ranked_at);
  const now = {view: 'book', recording, symbol, at};
  const found = symbol && (at === 'live' ? liveBook(recording.split('/')[0], symbol) : span && pastBook(now));
  const controls = card('Book', [choice, symbolField(now)],
    isReplaced && empty(`${here.recording} has no order books, so this is ${recording}. ${protocols}`),
    list.symbols ? symbolList(now, list.symbols) : empty(list.text),
    symbol && span && timeControls(now, {...span, growing}, found?.book));
  return {controls, found: found && {...found, isIntact: recordings.some(r => r.name === recording && r.verdict === 'intact')}};
}

// symbolsOf returns the answer of the node, or a text to show instead.
function symbolsOf(recording) {
  const url = `book?${new URLSearchParams({recording})}&symbols`;
  const loaded = loadSymbols(url);
  if (loaded.url !== url) return {text: 'The symbols are loading.'};
  if (loaded.error) return {text: errorText(loaded.error, recording)};
  if (loaded.data.symbols.length) return loaded.data;
  loaded.again ??= performance.now() + 5 * retryAfter;
  return {text: 'No message has named a symbol yet.'};
}

let prefix = ''; // what is typed into the field, until a symbol is chosen
addEventListener('hashchange', () => { prefix = ''; });

function symbolList(now, symbols) {
  const matching = symbols.filter(symbol => symbol.startsWith(prefix));
  const link = symbol => h('a', {key: symbol, href: href({...now, symbol}),
    'aria-current': symbol === now.symbol ? 'true' : null}, symbol);
  return h('div.symbols', {role: 'group', 'aria-label': 'Symbols'},
    matching.length ? paged(`symbols ${now.recording} ${prefix}`, matching, page => page.map(link), symbolsPerPage)
      : sub(`No listed symbol begins with ${prefix}.`));
}

// The field is empty after each choice, so that it is ready for the next search.
function symbolField(now) {
  const oninput = ({target}) => {
    prefix = target.value.trim().toUpperCase();
    redraw();
  };
  return h('input', {name: 'symbol', placeholder: 'Find a symbol', 'aria-label': 'Symbol', maxlength: 8, spellcheck: 'false',
    value: prefix, oninput, onkeydown: keys({Enter: () => prefix && go({...now, symbol: prefix})})});
}

export const isExact = time => /^\d{4}-.+T.+Z$/.test(time) && Date.parse(time) > 0;

function timeControls(now, {first_time: first, last_time: last, growing}, book) {
  const live = now.at === 'live', at = isExact(now.at) ? now.at : last;
  const min = Math.floor(Date.parse(first) / 1000), max = Math.floor(Date.parse(last) / 1000) + 1;
  const timeOf = second => second <= min ? first : second >= max ? last : iso(second * 1000);
  const onchange = ({target}) => go({...now, at: target.value.trim()});
  return h('div.controls', null,
    (growing || live) && button('Live', () => go({...now, at: live ? book?.time ?? last : 'live'}), {'aria-pressed': String(live)}),
    sub(clock(first)),
    h('input', {type: 'range', 'aria-label': 'Time of the day', 'aria-valuetext': clock(at), min, max,
      value: at === last ? max : Math.floor(Date.parse(at) / 1000),
      oninput: e => replace({...now, at: timeOf(Number(e.target.value))})}), // A drag is no history.
    sub(clock(last)),
    h('input', {name: 'at', placeholder: 'HH:MM:SS.fraction', 'aria-label': "Time by the venue's clock",
      value: live ? '' : now.at && !isExact(now.at) ? now.at : exact(at), onchange}));
}

// liveBook and pastBook return the book in the form of /book, if there is one, and the state of its source.
function liveBook(channel, symbol) {
  if (document.hidden) return null;
  const {frame, book, trades, problem} = follow(channel, symbol, Boolean(channel));
  const best = (side, sign) =>
    [...side].sort(([a], [b]) => sign * (a - b)).slice(0, depth).map(([price, size]) => ({price, size}));
  let source = sourceStates[book ? frame.state : 'loading'] ?? state('warn', 'Not live', frame.state);
  if (problem) source = state('bad', 'Disconnected', `${sentence(problem)}The page keeps trying.`);
  else if (!frame) source = state('idle', 'Connecting', '');
  else if (book) source = {...source, text: `${source.text} This is ${frame.recording} up to message ${frame.seq}.`};
  return {followed: true, source, book: book && {...book, bids: best(book.bids, -1), asks: best(book.asks, 1), trades}};
}

function pastBook(now) {
  const {recording, symbol, at} = now;
  const url = `book?${new URLSearchParams({recording, symbol, depth, ...at && {at}})}`;
  const past = loadBook(url);
  const book = past.data?.symbol === symbol && past.data.recording === recording ? past.data : null;
  if (past.url !== url) return {book, source: state('idle', 'Loading', 'The node reads the recording.')};
  if (past.again) return {source: state('idle', 'Loading', sentence(past.error))};
  if (past.error) return {source: state('warn', 'No book', errorText(past.error, recording))};
  if (at && !isExact(at)) replace({...now, at: book.at});
  const text = `This is the book of ${date(book.at)} at ${exact(book.at)}, by the venue's clock.`;
  return {book, source: state('info', 'Recorded', text, true)};
}

// judge adds the status of the book to the state of its source.
function judge({source, book, isIntact}) {
  const text = (...more) => [...more, source.text].join(' '), word = status => `${source.word}, ${status}`;
  if (book?.status === 'degraded' && isIntact && source.valid && book.fault.startsWith('the messages 1..')) { // as in most capture files
    return state('warn', word('degraded'), text('The recording begins within the session, so the levels lack older orders.'), true);
  }
  if (book?.status === 'degraded') {
    return state('bad', word('degraded'), text(`The levels may differ from the venue's: ${book.fault}.`));
  }
  if (book?.status === 'unknown') {
    return state(source.valid ? 'idle' : source.tone, word('unknown symbol'), text('No message has named the symbol yet.'));
  }
  if (!remarks[book?.status]) return source;
  return state(source.tone === 'bad' ? 'bad' : 'warn', word(book.status), text(remarks[book.status]), source.valid);
}

function bookCards(book) {
  const [bid] = book.bids, [ask] = book.asks, last = book.trades.findLast(t => t.price != null && t.kind !== 'broken');
  const priced = (label, x) => tile(label, x ? dollars(x.price) : '–', x && `size ${number(x.size)}`);
  return [
    tiles(priced('Best bid', bid), priced('Best ask', ask),
      tile('Spread', bid && ask ? dollars(ask.price - bid.price) : '–',
        bid && ask && `around ${dollars((ask.price + bid.price) / 2)}`),
      priced('Last trade', last),
      tile('Last change', book.time ? clock(book.time, 12) : '–', book.time && `by the venue's clock, message ${book.seq}`)),
    card(`Levels of ${book.symbol}`, null,
      levels(book),
      book.assumed_depth && h('p.hint', null, `Without a definition, the depth ${book.assumed_depth} is assumed, and prices are unscaled.`)),
    card('Latest trades', null,
      book.trades.length ? trades.of(book.trades.toReversed().map(tradeRow), {class: 'trades'})
        : empty('No trade is known.')),
  ];
}

// levels draws both sides of a book. A level may have a "change" of its size, which is then marked.
export function levels({bids, asks}) {
  const most = Math.max(1, ...[...bids, ...asks].map(level => level.size));
  const marked = level => level.change ? (level.size ? 'changed' : 'changed removed') : '';
  const price = (side, level) => level && h('b', {class: `${side} ${marked(level)}`}, dollars(level.price));
  const change = n => n !== 0 && n && h('span.change', null, `${n > 0 ? '+' : '−'}${number(Math.abs(n))}`);
  const size = (side, level) => level && [side === 'ask' && change(level.change), number(level.size),
    side === 'bid' && change(level.change),
    h('svg', {class: side, 'aria-hidden': true}, h('rect', {width: `${100 * level.size / most}%`, height: '100%'}))];
  const rows = Array.from({length: Math.max(bids.length, asks.length)}, (_, i) =>
    ladder.row(null, size('bid', bids[i]), price('bid', bids[i]), price('ask', asks[i]), size('ask', asks[i])));
  return rows.length ? ladder.of(rows, {class: 'ladder'}) : empty('The book is empty.');
}

const tradeRow = t => trades.row({key: `${t.seq} ${t.id} ${t.price} ${t.kind}`}, exact(t.time), t.price != null ? dollars(t.price) : '–', number(t.size), t.kind);
