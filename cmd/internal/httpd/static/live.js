// This module follows the book of one symbol through /live. cmd/manual/09-read-data.md describes the frames.
import {parse, redraw, request} from './node.js';

const silenceLimit = 4000, firstBackoff = 500, lastBackoff = 15000; // in milliseconds
const maxTrades = 10;

let connection = null;

// follow returns what is known of a symbol: the last frame, the book, the trades, and why the connection is interrupted.
// With hasArchive, the trades from before the login are loaded too.
export function follow(channel, symbol, hasArchive) {
  const url = `live?${new URLSearchParams({symbols: symbol, ...channel && {channel}})}`;
  if (connection?.url !== url) {
    unfollow();
    connection = {url, symbol, hasArchive, backoff: firstBackoff, frame: null, book: null, trades: [], problem: ''};
    open(connection);
  }
  return connection;
}

export function unfollow() {
  if (connection) close(connection);
  connection = null;
}

function open(s) {
  const socket = s.socket = new WebSocket(new URL(s.url, location.href).href.replace(/^http/, 'ws'));
  let frames = 0;
  socket.onmessage = event => {
    const frame = parse(event.data);
    if (frame.frame !== ++frames) return retry(s, `Frame ${frames} is missing`);
    if (frames === 1) Object.assign(s, {book: null, trades: [], problem: ''});
    receive(s, frame);
  };
  socket.onclose = ({reason}) => {
    retry(s, reason || 'The connection was refused, or has failed');
    if (!reason && !frames) explainRefusal(s);
  };
  expectFrame(s);
}

function close(s) {
  clearTimeout(s.timer);
  Object.assign(s.socket, {onmessage: null, onclose: null}).close();
}

function expectFrame(s) {
  clearTimeout(s.timer);
  s.timer = setTimeout(retry, silenceLimit, s, 'The node has stopped sending frames');
}

// retry waits as long as the node says. Else it waits longer each time, and at random, so that viewers spread out.
function retry(s, problem) {
  close(s);
  const wait = problem.match(/retry in (\d+) ms/)?.[1] ?? s.backoff * (0.5 + Math.random());
  Object.assign(s, {problem, backoff: Math.min(2 * s.backoff, lastBackoff), timer: setTimeout(open, wait, s)});
  redraw();
}

// A browser hides why a WebSocket was refused, but a plain request gets the same answer. With 400 the node
// misses only the handshake, and does not say whether it would admit one.
function explainRefusal(s) {
  request(s.url).catch(({message, cause: status}) => {
    if (!status || !s.problem) return;
    s.problem = status !== 400 ? message
      : 'The node has too many book clients, or does not trust this host name. It trusts an IP address and the name in --http';
    redraw();
  });
}

function receive(s, frame) {
  expectFrame(s);
  const hadBook = s.book;
  for (const update of frame.books ?? []) if (update.symbol === s.symbol) s.book = apply(s.book, update);
  s.trades = [...s.trades, ...(frame.trades ?? []).filter(t => t.symbol === s.symbol)].slice(-maxTrades);
  s.frame = frame;
  if (s.book && !hadBook) {
    s.backoff = firstBackoff;
    if (s.hasArchive) loadEarlierTrades(s);
  }
  redraw();
}

// apply returns the book after an update. Its sides map prices to sizes.
function apply(book, update) {
  const side = name => {
    const levels = book && !update.snapshot ? book[name] : new Map();
    for (const {price, size} of update[name] ?? []) {
      if (size) levels.set(price, size);
      else levels.delete(price);
    }
    return levels;
  };
  return {...update, bids: side('bids'), asks: side('asks')};
}

// The archive is read after the snapshot, so no trade lies between its trades and those of the connection.
function loadEarlierTrades(s) {
  const {socket} = s;
  request(`book?${new URLSearchParams({recording: s.frame.recording, symbol: s.symbol, depth: 1})}`).then(look => {
    const next = s.trades.length ? BigInt(s.trades[0].seq) : BigInt(s.frame.seq) + 1n;
    if (s.socket === socket) s.trades = [...look.trades.filter(t => BigInt(t.seq) < next), ...s.trades].slice(-maxTrades);
    redraw();
  }, () => {}); // The list then begins at the login.
}
