// The view Book shows the order book and the trades of a symbol, live or at any time of a recording.
// In the URL, "at" is "live" or an RFC 3339 time. Times stay texts, because a Date has no nanoseconds.
import {h, button, card, clock, date, empty, iso, note, number, sentence, sub, table, tile, tiles} from './dom.js';
import {archive, go, href, loader, redraw, request} from './node.js';
import {keys, missingArchive, newestFirst, picker} from './day.js';
import {follow, unfollow} from './live.js';
import {paged} from './pages.js';

const depth = 10, retryAfter = 1000, day = 86400000;
const ladder = table('#Bid size', '#Bid', '#Ask', '#Ask size');
const trades = table('Time', '#Price', '#Size', 'Kind');
const askForSymbol = empty('Type a symbol, and press Enter. The console of the relayed node lists the symbols.');
const symbolsPerPage = 16, triesPerChannel = 3;
const loadSpan = loader(), loadBook = lookLoader(), loadSymbols = lookLoader();
const bookless = new Set(); // the names of recordings whose messages have turned out to be of another protocol
const protocols = 'Books need Nasdaq ITCH 5.0, Cboe PITCH, NYSE Pillar Integrated, or IEX DEEP+, DEEP or TOPS.';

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

const dollars = new Intl.NumberFormat('en-US', {minimumFractionDigits: 2, maximumFractionDigits: 6}).format;
// An error may begin with the name of the recording, which must not get a capital letter.
const errorText = (error, recording) => error.startsWith(recording) ? `${error}.` : sentence(error);
const exact = time => `${clock(time)}.${(time.match(/\.(\d+)/)?.[1] ?? '').padEnd(9, '0')}`;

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
  return {controls, found};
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

function timeControls(now, {first_time: first, last_time: last, growing}, book) {
  const live = now.at === 'live', at = !live && Date.parse(now.at) ? now.at : last;
  const min = Math.floor(Date.parse(first) / 1000), max = Math.floor(Date.parse(last) / 1000) + 1;
  const timeOf = second => second <= min ? first : second >= max ? last : iso(second * 1000);
  const onchange = ({target}) => {
    const typed = parseTime(target.value.trim(), first, last);
    target.setCustomValidity(typed ? '' : 'Type a time such as 09:31:05.123456789, or one in RFC 3339.');
    if (target.reportValidity()) go({...now, at: typed});
  };
  return h('div.controls', null,
    (growing || live) && button('Live', () => go({...now, at: live ? book?.time ?? last : 'live'}), {'aria-pressed': String(live)}),
    sub(clock(first)),
    h('input', {type: 'range', 'aria-label': 'Time of the day', 'aria-valuetext': clock(at), min, max,
      value: at === last ? max : Math.floor(Date.parse(at) / 1000),
      oninput: e => location.replace(href({...now, at: timeOf(Number(e.target.value))}))}), // A drag is no history.
    sub(clock(last)),
    h('input', {name: 'at', placeholder: 'HH:MM:SS.fraction', 'aria-label': 'Time',
      value: live ? '' : exact(at), onchange}));
}

// parseTime returns RFC 3339, or null. A time of day means the first such time within the recording.
function parseTime(text, first, last) {
  const [, hour, minute, second = '00', fraction = ''] = text.match(/^(\d\d?):(\d\d)(?::(\d\d)(\.\d{1,9})?)?$/) ?? [];
  if (!hour) return /^\d{4}-.+T.+(Z|[+-]\d\d:\d\d)$/.test(text) && Date.parse(text) ? text : null;
  const start = Date.parse(first), on = time => Date.parse(`${date(time)}T${hour.padStart(2, '0')}:${minute}:${second}`);
  const time = on(start) + 1000 <= start && on(start + day) <= Date.parse(last) ? on(start + day) : on(start);
  return time ? iso(time).replace('Z', `${fraction}Z`) : null;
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

// lookLoader is like loader, but it repeats a request only if the node asks for that, because a look is costly.
function lookLoader() {
  let last = {}, loading = false;
  return url => {
    const isDue = last.url !== url || last.again < performance.now();
    if (loading || !isDue) return last;
    loading = true;
    request(url).then(data => ({data}), ({message, cause: status}) => {
      const again = status === 503 || !status ? performance.now() + retryAfter : undefined;
      if (again) setTimeout(redraw, retryAfter + 1);
      return {error: message.replace(/; try again$/, ''), again};
    }).then(result => {
      last = {...result, url};
      loading = false;
      redraw();
    });
    return last;
  };
}

function pastBook({recording, symbol, at}) {
  const url = `book?${new URLSearchParams({recording, symbol, depth, ...at && {at}})}`;
  const past = loadBook(url);
  const book = past.data?.symbol === symbol && past.data.recording === recording ? past.data : null;
  if (past.url !== url) return {book, source: state('idle', 'Loading', 'The node reads the recording.')};
  if (past.again) return {source: state('idle', 'Loading', sentence(past.error))};
  if (past.error) return {source: state('warn', 'No book', errorText(past.error, recording))};
  return {book, source: state('info', 'Recorded', `This is the book of ${date(book.at)} at ${exact(book.at)}.`, true)};
}

// judge adds the status of the book to the state of its source.
function judge({source, book}) {
  const text = (...more) => [...more, source.text].join(' '), word = status => `${source.word}, ${status}`;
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
  const [bid] = book.bids, [ask] = book.asks, last = book.trades.findLast(t => t.price && t.kind !== 'broken');
  const priced = (label, x) => tile(label, x ? dollars(x.price) : '–', x && `${number(x.size)} shares`);
  return [
    tiles(priced('Best bid', bid), priced('Best ask', ask),
      tile('Spread', bid && ask ? dollars(ask.price - bid.price) : '–',
        bid && ask && `around ${dollars((ask.price + bid.price) / 2)}`),
      priced('Last trade', last),
      tile('Last change', book.time ? clock(book.time, 12) : '–', book.time && `message ${book.seq}`)),
    card(`Levels of ${book.symbol}`, null,
      bid || ask ? ladder.of(levelRows(book), {class: 'ladder'}) : empty('The book is empty.')),
    card('Latest trades', null,
      book.trades.length ? trades.of(book.trades.toReversed().map(tradeRow), {class: 'trades'})
        : empty('No trade is known.')),
  ];
}

function levelRows({bids, asks}) {
  const most = Math.max(...[...bids, ...asks].map(level => level.size));
  const price = (side, level) => level && h('b', {class: side}, dollars(level.price));
  const size = (side, level) => level && [number(level.size),
    h('svg', {class: side, 'aria-hidden': true}, h('rect', {width: `${100 * level.size / most}%`, height: '100%'}))];
  return Array.from({length: Math.max(bids.length, asks.length)}, (_, i) =>
    ladder.row(null, size('bid', bids[i]), price('bid', bids[i]), price('ask', asks[i]), size('ask', asks[i])));
}

const tradeRow = t => trades.row({key: t.seq}, exact(t.time), t.price ? dollars(t.price) : '–', number(t.size), t.kind);
