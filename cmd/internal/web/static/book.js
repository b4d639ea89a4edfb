// The view Book shows the order book and the trades of a symbol, live or at any time of a recording.
// In the URL, "at" is "live" or an RFC 3339 time. Times stay texts, because a Date has no nanoseconds.
import {h, button, card, clock, date, empty, iso, note, number, sentence, sub, table, tile, tiles} from './dom.js';
import {archive, go, href, loader, redraw, request} from './node.js';
import {missingArchive, newestFirst, picker} from './day.js';
import {follow, unfollow} from './live.js';

const depth = 10, retryAfter = 1000, day = 86400000;
const ladder = table('#Bid size', '#Bid', '#Ask', '#Ask size');
const trades = table('Time', '#Price', '#Size', 'Kind');
const askForSymbol = empty('Type a symbol, and press Enter.');
const loadSpan = loader();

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

const dollars = new Intl.NumberFormat('en-US', {minimumFractionDigits: 2, maximumFractionDigits: 4}).format;
// An error may begin with the name of the recording, which must not get a capital letter.
const errorText = (error, recording) => error.startsWith(recording) ? `${error}.` : sentence(error);
const exact = time => `${clock(time)}.${(time.match(/\.(\d+)/)?.[1] ?? '').padEnd(9, '0')}`;

export function bookView(status, here) {
  const {controls, found} = status.relay ? relayed(here) : archived(status, here);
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

function archived(status, here) {
  if (!status.live) {
    return {controls: card('Book', null, h('p.empty', null, 'A capture spends no time on books, so run ',
      h('code', null, 'moldtape retransmit --archive DIR --http ADDR'), ' beside it and open that address.'))};
  }
  if (!archive().data) return {controls: missingArchive(archive())};
  const recordings = newestFirst(archive().data.recordings).filter(r => !r.line_copy);
  const recording = here.recording ?? recordings[0]?.name, {symbol} = here;
  if (!recording) return {controls: empty('The archive has no recording yet.')};
  const growing = recordings.some(r => r.name === recording && r.state === 'live'), at = here.at ?? (growing && 'live');
  const now = {view: 'book', recording, symbol, at};
  const url = `book?${new URLSearchParams({recording})}`, loaded = loadSpan(url, growing ? 1900 : 30000);
  const {data: span, error} = loaded.url === url ? loaded : {};
  const tools = [picker({view: 'book', symbol}, recordings.map(r => r.name), recording), symbolField(now)];
  const found = symbol && (at === 'live' ? liveBook(recording.split('/')[0], symbol) : span && pastBook(now));
  const controls = card('Book', tools,
    error ? note('idle', errorText(error, recording))
      : !symbol ? askForSymbol : span && timeControls(now, span, found?.book));
  return {controls, found};
}

const symbolField = now => h('input', {name: 'symbol', placeholder: 'Symbol', 'aria-label': 'Symbol', maxlength: 8,
  spellcheck: 'false', value: now.symbol ?? '', onchange: e => go({...now, symbol: e.target.value.trim().toUpperCase()})});

function timeControls(now, {first_time: first, last_time: last}, book) {
  const live = now.at === 'live', at = !live && Date.parse(now.at) ? now.at : last;
  const min = Math.floor(Date.parse(first) / 1000), max = Math.floor(Date.parse(last) / 1000) + 1;
  const timeOf = second => second <= min ? first : second >= max ? last : iso(second * 1000);
  const onchange = ({target}) => {
    const typed = parseTime(target.value.trim(), first, last);
    target.setCustomValidity(typed ? '' : 'Type a time such as 09:31:05.123456789, or one in RFC 3339.');
    if (target.reportValidity()) go({...now, at: typed});
  };
  return h('div.controls', null,
    button('Live', () => go({...now, at: live ? book?.time ?? last : 'live'}), {'aria-pressed': String(live)}),
    sub(clock(first)),
    h('input', {type: 'range', 'aria-label': 'Time of the day', 'aria-valuetext': clock(at), min, max,
      value: at === last ? max : Math.floor(Date.parse(at) / 1000),
      oninput: e => location.replace(href({...now, at: timeOf(Number(e.target.value))}))}), // A drag is no history.
    sub(clock(last)),
    h('input', {name: 'at', placeholder: 'HH:MM:SS.nanoseconds', 'aria-label': 'Time',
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

let past = {}, loading = false;

// pastBook has only one request open. It repeats a request only if the node asks for that, because a look is costly.
function pastBook({recording, symbol, at}) {
  const url = `book?${new URLSearchParams({recording, symbol, depth, ...at && {at}})}`;
  if (!loading && (past.url !== url || past.again < performance.now())) {
    loading = true;
    request(url).then(book => ({book}), ({message, cause: status}) => {
      const again = status === 503 || !status ? performance.now() + retryAfter : undefined;
      if (again) setTimeout(redraw, retryAfter + 1);
      return {error: message.replace(/; try again$/, ''), again};
    }).then(result => {
      [past, loading] = [{...result, url}, false];
      redraw();
    });
  }
  const book = past.book?.symbol === symbol && past.book.recording === recording ? past.book : null;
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
