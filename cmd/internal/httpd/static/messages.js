// This module lets the user step through the messages around a chosen time (the moment), and shows the book after each one.
// The node sends only some messages of the period. Its flags `earlier` and `later` say that the period has more.
// The URL has the selected message as "seq". In an SBE feed such as CME's, all messages of a packet share
// one sequence number, so "part" counts them from 0.

import {button, buttons, card, empty, h, isNarrowScreen, keys, sub, table} from './dom.js';
import {clamp, dollars, duration, number} from './format.js';
import {lastTradeOf, smallBookCard} from './levels.js';
import {redraw} from './node.js';
import {place, replace} from './place.js';
import {exact, nanos, secondsBetween} from './time.js';

/** @import * as api from '../api.d.ts' */
/** @import {Child} from './dom.js' */
/** @import {MomentPlace} from './moment.js' */

const reloadMargin = 10; // With fewer messages left on one side of the selected one, the next ones are loaded.
const bookDepth = 9;
const messageTable = table('#Sequence', 'Arrival', 'Line', 'Message');

/** @type {(text: string) => boolean} */
export const isSeq = text => /^\d+$/.test(text);

/** @type {(text: string) => bigint} The user may have edited the URL. */
const toSeq = text => (isSeq(text) ? BigInt(text) : 0n);

/**
 * Reports whether the selected message is near an end of the loaded ones, and the period has more beyond that end.
 * @param {api.Moment} moment
 * @param {string} [seq]
 */
export function needsMoreMessages({messages, earlier, later}, seq) {
  if (!seq) return false;
  const before = messages.filter(message => BigInt(message.seq) < toSeq(seq)).length;
  const needsEarlier = earlier && before < reloadMargin;
  const needsLater = later && messages.length - before <= reloadMargin;
  return needsEarlier || needsLater;
}

/** @type {((event: KeyboardEvent) => void) | null} is set while the page lists messages. */
let onArrowKey = null;

/** Is called before each drawing of the view, which may no longer list messages. */
export function releaseArrowKeys() {
  onArrowKey = null;
}

// The arrow keys work wherever the focus is, except in a field.
addEventListener('keydown', event => {
  const isInField = event.target instanceof Element && event.target.matches('input, select');
  if (place().view === 'moment' && !isInField) onArrowKey?.(event);
});

/**
 * @param {api.Message} message
 * @param {MomentPlace} here
 * @param {api.Moment} moment
 */
function isAfterMoment(message, here, moment) {
  // The user has chosen the moment either by a sequence number or by a time.
  return isSeq(here.at) ? BigInt(message.seq) > BigInt(here.at) : nanos(message.time) > nanos(moment.at);
}

/**
 * Returns the index of the selected message. At first, that is the last one up to the moment.
 * @param {MomentPlace} here
 * @param {api.Moment} moment
 */
function selectedIndex(here, moment) {
  const {messages} = moment;
  const {seq} = here;
  const found = seq
    ? messages.findIndex(message => BigInt(message.seq) >= toSeq(seq))
    : messages.findLastIndex(message => !isAfterMoment(message, here, moment));
  const part = Number.parseInt(here.part ?? '', 10) || 0;
  return clamp(found + part, 0, messages.length - 1);
}

/**
 * @param {MomentPlace} here
 * @param {api.Message[]} messages
 * @param {number} index
 */
function select(here, messages, index) {
  const {seq} = messages[index];
  const part = index - messages.findIndex(message => message.seq === seq);
  replace({...here, seq, part});
  redraw(); // The next key may come before the event of the new URL.
}

/**
 * @param {MomentPlace} here
 * @param {api.Moment} moment
 */
export function messagesCard(here, moment) {
  const {messages} = moment;
  const title = moment.symbol ? `Messages of ${moment.symbol}` : 'Messages';
  if (messages.length === 0) return card(title, null, empty('The period has none.'));

  const selected = selectedIndex(here, moment);
  const message = messages[selected];
  const last = messages.length - 1;
  const previous = () => select(here, messages, Math.max(selected - 1, 0));
  const next = () => select(here, messages, Math.min(selected + 1, last));
  onArrowKey = keys({ArrowLeft: previous, ArrowRight: next});
  const toolbar = buttons(
    'Step',
    button('← Previous', previous, {disabled: selected === 0 ? '' : null}),
    button('Next →', next, {disabled: selected === last ? '' : null}),
  );
  const onkeydown = keys({ArrowUp: previous, ArrowDown: next});
  const attrs = {class: 'messages', role: 'grid', tabindex: 0, onkeydown, style: `--digits: ${messages[last].seq.length}`};
  const list = messageTable.of(rowsAround(selected, here, moment), attrs);

  // The user has typed a sequence number and has not stepped yet, but another message is selected.
  const isWantedMissing = isSeq(here.at) && !here.seq && message.seq !== here.at;
  const details = h(
    'div.chosen',
    {'aria-live': 'polite'},
    isWantedMissing && h('b', null, `Message ${here.at} is not stored, or is of another symbol. `),
    sub(origin(message, moment)),
    h('code', null, message.text),
  );
  const steps = card(title, [tip(moment, selected), toolbar], list, details);
  return h('div.steps', {class: message.book !== null && 'with-book'}, steps, bookAfter(moment, selected));
}

/**
 * @param {api.Moment} moment
 * @param {number} selected
 */
function tip({symbol, messages, earlier, later}, selected) {
  if (!symbol) return sub('Type a symbol to see its book.');
  const isFirstOfPeriod = selected === 0 && !earlier;
  const isLastOfPeriod = selected === messages.length - 1 && !later;
  if (isFirstOfPeriod || isLastOfPeriod) return sub('A longer period has more messages.');
  return h('span.sub.keys', null, 'The keys ← and → step too.');
}

/**
 * Draws a few rows, with the selected one in the middle if that is possible.
 * @param {number} selected
 * @param {MomentPlace} here
 * @param {api.Moment} moment
 */
function rowsAround(selected, here, moment) {
  const {messages} = moment;
  const rows = isNarrowScreen() ? 5 : 9;
  const first = clamp(selected - (rows - 1) / 2, 0, Math.max(0, messages.length - rows));
  return messages.slice(first, first + rows).map((message, i) => {
    const attrs = {
      class: isAfterMoment(message, here, moment) ? 'action after' : 'action',
      'aria-selected': String(first + i === selected),
      onclick: () => select(here, messages, first + i),
    };
    const line = message.repaired ? 'repair' : message.line;
    return messageTable.row(attrs, message.seq, exact(message.time), line, h('code', null, rowText(message.text)));
  });
}

/**
 * Puts the fields that a trader looks for first, because a row cuts off the rest.
 * @param {string} text the type of a message, and then its fields as NAME=VALUE
 * @returns {Child}
 */
function rowText(text) {
  const withoutGroupBrackets = text.replace(/\w+=\[|[{}\]]/g, ''); // SBE messages have groups of fields.
  const [type, ...fields] = withoutGroupBrackets.split(/ (?=\w+=)/);
  /** @type {(field: string) => boolean} */
  const isImportant = field => /(side|size|shares|qty|price|px|entrytype|updateaction|pricelevel)$/i.test(field.split('=')[0]);
  const important = fields.filter(isImportant).map(field => ` ${field}`);
  const others = fields.filter(field => !isImportant(field)).map(field => ` ${field}`);
  return [h('b', null, type), important, h('span', null, others)];
}

/**
 * Says how and when a message has arrived.
 * @param {api.Message} message
 * @param {api.Moment} moment
 */
function origin({seq, time, venue_time, line, repaired}, moment) {
  const seconds = secondsBetween(moment.at, time);
  const side = seconds < 0 ? 'before' : 'after';
  return [
    `Message ${seq} `,
    repaired ? 'was repaired. It belongs about ' : `arrived on line ${line}, `,
    seconds === 0 ? 'at the moment. ' : `${duration(Math.abs(seconds))} ${side} the moment. `,
    venue_time && `The venue's time is ${exact(venue_time)}.`,
  ];
}

/**
 * Draws the book after a message, and marks what that message has changed.
 * @param {api.Moment} moment
 * @param {number} index
 */
function bookAfter({messages, earlier, books}, index) {
  const {book} = messages[index];
  if (!book) return null;
  // The book at the start of the period precedes the first loaded message only if the period has no earlier one.
  const beforeFirst = earlier ? null : books?.before;
  const before = index > 0 ? messages[index - 1].book : beforeFirst;
  const trade = lastTradeOf(book);
  const below =
    trade &&
    h(
      'p.hint',
      null,
      `Last trade: ${number(trade.size)} at ${dollars(trade.price)}`,
      sub(`${exact(trade.time)} by the venue's clock`),
    );
  return smallBookCard('Book after this message', book, {depth: bookDepth, before, below});
}
