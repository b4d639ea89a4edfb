// This module follows the book of one symbol through the WebSocket /live, for the view Book.
// The node sends a snapshot and then changes, in numbered frames; cmd/manual/09-read-data.md describes them.
// If a frame is missing or late, the book may be wrong, so the module connects again and gets a new snapshot.

import {parse, redraw, request} from './node.js';
import {queryOf} from './place.js';

/** @import * as api from '../api.d.ts' */
/** @import {Result} from './node.js' */

/**
 * The sides map prices to sizes.
 * @typedef {api.BookHeader & {bids: Map<number, number>, asks: Map<number, number>}} LiveBook
 */

/**
 * @typedef {object} Subscription is what is known of a symbol. It outlasts its sockets.
 * @property {string} url
 * @property {string} symbol
 * @property {boolean} hasArchive whether the node answers requests for earlier trades
 * @property {api.Frame | null} frame the last one
 * @property {LiveBook | null} book
 * @property {api.Trade[]} trades the oldest first
 * @property {string} problem why the connection is interrupted
 * @property {number} backoffMillis about how long the next attempt to connect waits
 * @property {WebSocket} [socket]
 * @property {number} [timer] waits either for the next frame, or for the next attempt to connect.
 */

const silenceMillis = 4000; // After this time without a frame, the connection counts as dead.
const firstBackoffMillis = 500;
const maxBackoffMillis = 15000;
const maxTrades = 10;

/** @type {Subscription | null} */
let current = null;

/**
 * Subscribes to a symbol, unless it is followed already.
 * @param {string | null} channel is null for a relay, which has no archive with earlier trades.
 * @param {string} symbol
 */
export function follow(channel, symbol) {
  const url = `live?${queryOf({symbols: symbol, channel})}`;
  if (current?.url === url) return current;
  unfollow();
  const hasArchive = Boolean(channel);
  current = {url, symbol, hasArchive, frame: null, book: null, trades: [], problem: '', backoffMillis: firstBackoffMillis};
  open(current);
  return current;
}

export function unfollow() {
  if (current) close(current);
  current = null;
}

/** @param {Subscription} s */
function open(s) {
  let frames = 0;
  s.socket = new WebSocket(new URL(s.url, location.href).href.replace(/^http/, 'ws'));
  s.socket.onmessage = event => {
    const frame = /** @type {api.Frame} */ (parse(event.data));
    frames++;
    const isInSequence = frame.frame === frames; // Each connection numbers its frames from 1.
    if (!isInSequence) {
      retry(s, `Frame ${frames} has not arrived`);
      return;
    }
    // The old book stays on the page until the new connection works.
    if (frames === 1) {
      s.book = null;
      s.trades = [];
      s.problem = '';
    }
    receive(s, frame);
  };
  s.socket.onclose = ({reason}) => {
    retry(s, reason || 'The connection was refused, or has failed');
    if (!reason && frames === 0) explainRefusal(s);
  };
  expectFrame(s);
}

/** @param {Subscription} s */
function close({socket, timer}) {
  clearTimeout(timer);
  if (!socket) return;
  socket.onmessage = null;
  socket.onclose = null;
  socket.close();
}

/** @param {Subscription} s */
function expectFrame(s) {
  clearTimeout(s.timer);
  s.timer = setTimeout(() => retry(s, 'The node has stopped sending frames'), silenceMillis);
}

/**
 * Connects again after the time that the node has named. If it has named none, the wait grows with
 * each attempt, and is random, so that the viewers do not all return at once.
 * @param {Subscription} s
 * @param {string} problem
 */
function retry(s, problem) {
  close(s);
  const named = problem.match(/retry in (\d+) ms/);
  const wait = named ? Number(named[1]) : s.backoffMillis * (0.5 + Math.random());
  s.problem = problem;
  s.backoffMillis = Math.min(2 * s.backoffMillis, maxBackoffMillis);
  s.timer = setTimeout(() => open(s), wait);
  redraw();
}

/**
 * A browser hides why a WebSocket was refused, but a plain request gets the same answer.
 * @param {Subscription} s
 */
async function explainRefusal(s) {
  const {error, httpStatus} = await request(s.url);
  const hasRecovered = !s.problem;
  if (!error || !httpStatus || hasRecovered) return;
  // With 400, the node only complains that this request is no handshake. Two reasons for the refusal then remain.
  const remainingReasons =
    'The node has too many book clients, or does not trust this host name. It trusts an IP address and the name in --http';
  s.problem = httpStatus === 400 ? remainingReasons : error;
  redraw();
}

/**
 * @param {Subscription} s
 * @param {api.Frame} frame
 */
function receive(s, frame) {
  expectFrame(s);
  const hadBook = s.book !== null;
  for (const update of frame.books ?? []) {
    if (update.symbol === s.symbol) s.book = apply(s.book, update);
  }
  const trades = (frame.trades ?? []).filter(trade => trade.symbol === s.symbol);
  s.trades = [...s.trades, ...trades].slice(-maxTrades);
  s.frame = frame;
  if (s.book && !hadBook) {
    s.backoffMillis = firstBackoffMillis;
    if (s.hasArchive) loadEarlierTrades(s, frame.recording);
  }
  redraw();
}

/**
 * Returns the book after an update. It reuses the maps of the old book.
 * @param {LiveBook | null} book
 * @param {api.Update} update
 * @returns {LiveBook}
 */
function apply(book, update) {
  /** @param {'bids' | 'asks'} name */
  const side = name => {
    /** @type {Map<number, number>} */
    const levels = book && !update.snapshot ? book[name] : new Map();
    for (const {price, size} of update[name] ?? []) {
      if (size > 0) levels.set(price, size);
      else levels.delete(price);
    }
    return levels;
  };
  return {...update, bids: side('bids'), asks: side('asks')};
}

/**
 * Adds the trades from before the connection was opened. The archive is read after the snapshot,
 * so no trade lies between its trades and those of the connection.
 * @param {Subscription} s
 * @param {string} recording
 */
async function loadEarlierTrades(s, recording) {
  const {socket} = s;
  /** @type {Result<api.BookAt>} */
  const {data: stored} = await request(`book?${queryOf({recording, symbol: s.symbol, depth: 1})}`);
  const hasReconnected = s.socket !== socket;
  if (!stored || !s.frame || hasReconnected) return; // The list then has only the live trades.
  // The archive may also have trades that the connection has delivered since, so only older ones are added.
  const firstLive = s.trades.length > 0 ? BigInt(s.trades[0].seq) : BigInt(s.frame.seq) + 1n;
  const earlier = stored.trades.filter(trade => BigInt(trade.seq) < firstLive);
  s.trades = [...earlier, ...s.trades].slice(-maxTrades);
  redraw();
}
