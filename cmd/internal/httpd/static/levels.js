// This module draws the price levels of an order book, for the views Book and Moment.

import {card, empty, h, pill, table} from './dom.js';
import {dollars, number} from './format.js';

/** @import * as api from '../api.d.ts' */
/** @import {Child} from './dom.js' */

/**
 * `change` is the size minus that in an earlier book. A level with a change is highlighted.
 * @typedef {api.Level & {change?: number}} Level
 */

/** @typedef {'bids' | 'asks'} Side */

// A title with # marks a column of numbers.
const levelTable = table('#Bid size', '#Bid', '#Ask', '#Ask size');
const unusualStatuses = ['halted', 'crossed', 'degraded'];

/**
 * Returns the highest bids or the lowest asks, the best first.
 * @param {Side} side
 * @param {Map<number, number>} sizes by price
 * @param {number} depth
 * @returns {api.Level[]}
 */
export function bestLevels(side, sizes, depth) {
  const levels = [...sizes].map(([price, size]) => ({price, size}));
  levels.sort((a, b) => (side === 'bids' ? b.price - a.price : a.price - b.price));
  return levels.slice(0, depth);
}

/**
 * Returns the last trade that has a price, and is not the cancellation of an earlier one.
 * @param {api.Book} book
 */
export function lastTradeOf({trades}) {
  const priced = trades.flatMap(({price, ...trade}) => (typeof price === 'number' ? [{...trade, price}] : []));
  return priced.findLast(trade => trade.kind !== 'broken');
}

/**
 * Draws both sides of a book, with a bar for each size.
 * @param {Level[]} bids
 * @param {Level[]} asks
 */
export function ladder(bids, asks) {
  const most = Math.max(1, ...[...bids, ...asks].map(level => level.size));
  const rows = Array.from({length: Math.max(bids.length, asks.length)}, (_, i) => {
    const bid = bids.at(i);
    const ask = asks.at(i);
    return levelTable.row(
      null,
      bid && [number(bid.size), changeOf(bid), bar('bid', bid, most)],
      bid && priceOf('bid', bid),
      ask && priceOf('ask', ask),
      ask && [changeOf(ask), number(ask.size), bar('ask', ask, most)],
    );
  });
  return rows.length > 0 ? levelTable.of(rows, {class: 'ladder'}) : empty('The book is empty.');
}

/**
 * @param {'bid' | 'ask'} side
 * @param {Level} level
 */
function priceOf(side, {price, size, change}) {
  const mark = size === 0 ? 'changed removed' : 'changed';
  return h('b', {class: change ? `${side} ${mark}` : side}, dollars(price));
}

/** @param {Level} level */
function changeOf({change}) {
  if (!change) return null;
  return h('span.change', null, `${change > 0 ? '+' : '−'}${number(Math.abs(change))}`);
}

/** @type {(side: 'bid' | 'ask', level: Level, most: number) => Child} */
const bar = (side, {size}, most) =>
  h('svg', {class: side, 'aria-hidden': true}, h('rect', {width: `${(100 * size) / most}%`, height: '100%'}));

/**
 * Compares the best levels with those of an earlier book. A removed level stays, with the size 0.
 * The node sends more levels than are shown, so a level that only moves into view is not marked as new.
 * @param {Side} side
 * @param {api.Book} book
 * @param {api.Book} before
 * @param {number} depth
 * @returns {Level[]}
 */
function withChanges(side, book, before, depth) {
  const oldSizes = new Map(before[side].map(({price, size}) => [price, size]));
  // Each old price starts at 0, and keeps that size unless the new book has it too.
  const sizes = new Map(before[side].map(({price}) => [price, 0]));
  for (const {price, size} of book[side]) sizes.set(price, size);
  return bestLevels(side, sizes, depth).map(({price, size}) => ({price, size, change: size - (oldSizes.get(price) ?? 0)}));
}

/**
 * Draws a card with the best levels of a book, and a warning if its status is unusual.
 * @param {string} title
 * @param {api.Book} book
 * @param {{depth: number, before?: api.Book | null, tools?: Child, below?: Child}} options With `before`, changes are marked.
 */
export function smallBookCard(title, book, {depth, before, tools, below}) {
  const bids = withChanges('bids', book, before ?? book, depth);
  const asks = withChanges('asks', book, before ?? book, depth);
  const warning = unusualStatuses.includes(book.status) && pill('warn', book.status);
  return h('div.small', {key: title}, card(title, [warning, tools], ladder(bids, asks), below));
}
