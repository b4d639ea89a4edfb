// This module draws the card Days of the view Archive, which answers whether each day of a week is complete.
// It shows the last known verdicts: a total for each date, and a cell for each channel and date.
// The URL has the last date of the week as "until", and the selection as "date" and "channel".

import {offer} from './commands.js';
import {button, card, empty, h, mainWidth, note, pill, sub} from './dom.js';
import {number, sentence} from './format.js';
import {loader, node} from './node.js';
import {go, href, queryOf} from './place.js';
import {date, dateTime, dayMillis} from './time.js';

/** @import * as api from '../api.d.ts' */
/** @import {Attrs, Child} from './dom.js' */
/** @import {Loader} from './node.js' */
/** @import {Place} from './place.js' */

/**
 * The node sends a cell for each channel and date, and one without a channel for each date as a whole.
 * A week has the former in `cells` and the latter in `dates`. `meanings` has the word, the colour and the advice for
 * each state of a cell; its `verbs` are the commands that would help.
 * @typedef {api.Days & {today: string, dates: api.Cell[]}} Week
 */

/** @typedef {api.Meaning & {state: string, n: number}} StateCount */

const maxRoomyChannels = 45; // More channels get small cells.
const maxAgeMillis = 5000;
const compareNames = new Intl.Collator('en', {numeric: true}).compare;

/** @type {Loader<api.Days>} */
const load = loader();

/** @type {(day: string) => string} */
const weekday = day => new Date(day).toUTCString().slice(0, 3);

/** @type {(day: string, n: number) => string} */
const addDays = (day, n) => new Date(Date.parse(day) + n * dayMillis).toISOString().slice(0, 10);

/**
 * @param {Place} here
 * @param {api.Time | null | undefined} newest the time of the archive's newest message
 */
export function gridCard(here, newest) {
  const {status} = node;
  // The node's clock is preferred to the browser's, but the status of a replay has no such time.
  const today = date(status && status.role !== 'replay' ? status.time : Date.now());
  const {data, error} = load(`days?${queryOf({until: here.until ?? today})}`, maxAgeMillis);
  if (!data) return card('Days', null, error ? note('bad', sentence(error)) : empty('The verdicts are loading.'));

  const week = {...data, today, dates: data.cells.filter(cell => !cell.channel), cells: cellsOfActiveChannels(data.cells)};
  const tools = weekControls(week, newest);
  if (week.cells.length === 0) return card('Days', tools, empty('No channel has recordings or trading hours in this week.'));
  const totals = week.dates.map(day => dateTotal(week, day, here));
  const legend = countStates(week, week.cells).map(({tone, state, word, text}) =>
    h('span', {title: text}, h('span.cell', {class: `${tone} ${state}`}), word),
  );
  return card(
    'Days',
    tools,
    h('div.dates', null, totals),
    channelBlocks(week, here),
    h('p.readout.states', null, legend),
    week.is_bucket && h('p.hint', null, 'A bucket keeps no verdicts. The console of the recording node shows them.'),
    details(week, here),
  );
}

/**
 * Leaves out the channels that had neither hours nor a recording in the week, such as removed ones.
 * @param {api.Cell[]} cells
 */
function cellsOfActiveChannels(cells) {
  const active = new Set(cells.filter(cell => cell.hours || cell.recordings).map(cell => cell.channel));
  return cells.filter(cell => active.has(cell.channel));
}

/**
 * @param {Week} week
 * @param {api.Time | null | undefined} newest
 */
function weekControls({dates, today}, newest) {
  const until = dates[dates.length - 1].date;
  /** @param {string} day Today stays out of the URL, so that the page moves on at midnight. */
  const show = day => go({view: 'archive', until: day !== today && day});
  /** @type {Attrs['onchange']} */
  const onchange = ({target}) => {
    const hasWholeYear = target.value >= '1970'; // The field also reports 0002 and 0020 while the user types 2026.
    if (hasWholeYear) show(target.value);
  };
  return [
    newest && date(newest) < dates[0].date && button('Newest recording', () => show(date(newest))),
    h('input', {type: 'date', value: until, 'aria-label': 'Last date', onchange}),
    h(
      'div.buttons',
      null,
      button('←', () => show(addDays(until, -7)), {'aria-label': 'The week before'}),
      button('→', () => show(addDays(until, 7)), {'aria-label': 'The week after'}),
    ),
  ];
}

/**
 * Counts the cells of each state that occurs, the most urgent state first.
 * @param {Week} week
 * @param {api.Cell[]} cells
 * @returns {StateCount[]}
 */
function countStates({states, meanings}, cells) {
  return states
    .map(state => ({...meanings[state], state, n: cells.filter(cell => cell.state === state).length}))
    .filter(({n}) => n > 0);
}

/**
 * @param {Week} week
 * @param {string} day
 */
function countStatesOn(week, day) {
  const cells = week.cells.filter(cell => cell.date === day);
  return countStates(week, cells);
}

/** @type {(cell: api.Cell, here: Place) => boolean} */
const isSelected = (cell, here) => cell.date === here.date && cell.channel === here.channel;

/**
 * Returns the attributes of a link to the details of a cell. A second click closes them.
 * @param {api.Cell} cell
 * @param {Place} here
 */
function selectionLink(cell, here) {
  const closed = {view: 'archive', until: here.until};
  if (isSelected(cell, here)) return {href: href(closed), 'aria-current': 'true'};
  return {href: href({...closed, date: cell.date, channel: cell.channel})};
}

/**
 * @param {string} day
 * @param {string} today
 */
function dayName(day, today) {
  if (day === today) return 'Today';
  return day === addDays(today, -1) ? 'Yesterday' : weekday(day);
}

/**
 * Shows the most urgent state of a date in large letters, and the others below it.
 * @param {Week} week
 * @param {api.Cell} day
 * @param {Place} here
 */
function dateTotal(week, day, here) {
  const counts = countStatesOn(week, day.date);
  const worst = counts.at(0);
  let headline = worst?.word ?? '–';
  let rest = worst && worst.n > 1 && `all ${number(worst.n)} channels`;
  if (counts.length > 1) {
    const texts = counts.map(({n, word}) => `${number(n)}\u00a0${word}`);
    headline = texts[0];
    rest = texts.slice(1).join(', ');
  }
  const attrs = {...selectionLink(day, here), class: worst?.tone ?? 'idle'};
  return h('a', attrs, sub(`${dayName(day.date, week.today)} ${day.date}`), h('strong', null, headline), sub(rest));
}

/**
 * @typedef {object} Row is the week of one channel.
 * @property {string} channel
 * @property {(api.Cell | undefined)[]} cells one for each date
 * @property {number[]} ranks of these cells, in ascending order; a lower rank is more urgent.
 */

/**
 * Puts the channels with the most urgent states first, and among those the ones with the later dates.
 * @param {Week} week
 * @returns {Row[]}
 */
function rowsOf({cells, dates, states, meanings}) {
  /** @type {(cell: api.Cell | undefined, dateIndex: number) => number} */
  const rank = (cell, dateIndex) => {
    const needsAction = cell && meanings[cell.state].verbs;
    // The state decides first, and then the later date. All cells that need no action share the last rank.
    return needsAction ? states.indexOf(cell.state) * dates.length - dateIndex : states.length * dates.length;
  };
  const channels = new Set(cells.map(cell => cell.channel ?? ''));
  const byName = new Map(cells.map(cell => [`${cell.channel}/${cell.date}`, cell]));
  const rows = [...channels].map(channel => {
    const own = dates.map(day => byName.get(`${channel}/${day.date}`));
    return {channel, cells: own, ranks: own.map(rank).sort((a, b) => a - b)};
  });
  return rows.sort((a, b) => {
    const firstDifference = a.ranks.map((n, i) => n - b.ranks[i]).find(difference => difference !== 0);
    return firstDifference ?? compareNames(a.channel, b.channel);
  });
}

/**
 * Draws the rows in as many blocks side by side as the screen holds.
 * @param {Week} week
 * @param {Place} here
 */
function channelBlocks(week, here) {
  const rows = rowsOf(week);
  const isRoomy = rows.length <= maxRoomyChannels;
  // A block is wide enough for the longest name, because names may differ anywhere. The widths are in pixels.
  const letters = Math.max(...rows.map(row => row.channel.length));
  const blockWidth = isRoomy ? Math.max(380, 240 + 8 * letters) : Math.max(200, 116 + 6.5 * letters);
  const maxBlocks = Math.max(1, Math.floor((mainWidth() - 18) / blockWidth));
  const minRowsPerBlock = 7;
  const rowsPerBlock = Math.max(minRowsPerBlock, Math.ceil(rows.length / maxBlocks));

  /** @type {(cell?: api.Cell) => Child} */
  const drawCell = cell => {
    if (!cell) return h('span');
    const {tone, word} = week.meanings[cell.state];
    return h('a.cell', {
      ...selectionLink(cell, here),
      class: `${tone} ${cell.state}`,
      title: `${cell.channel}/${cell.date}: ${word}`,
    });
  };
  /** @type {(row: Row) => Child} */
  const drawRow = ({channel, cells}) => [h('span.name', null, channel), cells.map(drawCell)];
  const weekdays = week.dates.map(day => h('span.weekday', {title: day.date}, weekday(day.date).slice(0, isRoomy ? 2 : 1)));
  const blocks = [];
  for (let first = 0; first < rows.length; first += rowsPerBlock) {
    blocks.push(h('div', null, h('span'), weekdays, rows.slice(first, first + rowsPerBlock).map(drawRow)));
  }
  return h('div.days', {class: isRoomy && 'roomy', style: `--block: ${blockWidth - 16}px`}, blocks);
}

/**
 * A problem names a channel such as "cboe", but the cells are those of its units, such as "cboe.3".
 * @param {Week} week
 * @param {Place} here
 */
function worstUnit({cells, states}, here) {
  const units = cells.filter(cell => cell.date === here.date && cell.channel?.startsWith(`${here.channel}.`));
  return units.sort((a, b) => states.indexOf(a.state) - states.indexOf(b.state)).at(0);
}

/**
 * Describes the selected cell or date, and offers the commands that help.
 * @param {Week} week
 * @param {Place} here
 */
function details(week, here) {
  const cell = [...week.dates, ...week.cells].find(candidate => isSelected(candidate, here)) ?? worstUnit(week, here);
  if (!cell) return null;
  // A date without a state of its own gets the most urgent one of its channels.
  const meaning = cell.state in week.meanings ? week.meanings[cell.state] : countStatesOn(week, cell.date).at(0);
  if (!meaning) return null;

  const title = h('strong', null, `${cell.channel ?? 'All channels'} on ${cell.date}`);
  const links = cell.recordings?.map(recording =>
    h('a', {href: href({view: 'day', recording, from: cell.begin, to: cell.end})}, `Open this day of ${recording}`),
  );
  // is_current says that the last run of `verify` still applies to the day as it is now.
  const lastCheck = [
    cell.is_current && sentence(cell.text),
    `The last check was at ${dateTime(cell.verified)}. `,
    !cell.is_current && 'The day was not over then, or its recordings or hours have changed.',
  ];
  const advice = [
    'Run this on the host of the node, as the owner of the archive. A capture may keep running. ',
    meaning.verbs?.includes('repair') && 'SUPPLIER is a request server, a peer, or another archive.',
  ];
  return h(
    'div.day-details',
    {'aria-live': 'polite'},
    h('p', null, title, pill(meaning.tone, meaning.word), meaning.text, links),
    cell.verified && h('p.hint', null, lastCheck),
    cell.fault && note('bad', `That check has found a fault of the archive: ${cell.fault}`),
    meaning.verbs && [meaning.verbs.map(verb => offer(verb, cell.commands[verb])), h('p.hint', null, advice)],
  );
}
