// The view Archive shows what is stored: the days of a week, the recordings, the signed statements and the audit log.
// It also forecasts when the disk is full.

import {auditCard, evidenceCell, evidenceWord, statementsCard} from './audit.js';
import {button, card, empty, h, pill, sub, table, tile, tiles} from './dom.js';
import {bytes, count, duration, number, percent, sum} from './format.js';
import {gridCard} from './grid.js';
import {redraw} from './node.js';
import {paged} from './pages.js';
import {href} from './place.js';
import {listAll, loadArchive, missingArchive, newestFirst} from './recordings.js';
import {dateTime} from './time.js';

/** @import * as api from '../api.d.ts' */
/** @import {Child} from './dom.js' */
/** @import {Place} from './place.js' */

// "#" marks a column of numbers. A hold is a legal hold, which forbids deletion.
const recordingTable = table('Recording', 'Verdict', 'Evidence', 'Period', '#Messages', '#Size', 'Hold');

/** what the user has typed into the search field */
let filter = '';

/**
 * @param {Place} here
 * @returns {Child}
 */
export function archiveView(here) {
  const {data, error} = loadArchive();
  if (!data) return missingArchive(error);
  const {omitted, disk, forecast, evidence} = data;
  const recordings = newestFirst(data.recordings);
  return [
    gridCard(here, recordings.at(0)?.last_time),
    omittedHint(omitted),
    tiles(recordingTiles(recordings), forecastTiles(forecast)),
    card('Disk', null, h('div.disk', null, disk && diskBar(disk, forecast.bytes_local), h('p', null, forecast.text))),
    recordingsCard(recordings, evidence),
    statementsCard(evidence),
    auditCard(),
  ];
}

/**
 * Says what the node has left out of a long list. Pruned recordings are those that retention has deleted.
 * @param {api.Omitted} omitted
 */
function omittedHint({pruned, older, flawed}) {
  if (pruned + older === 0) return null;
  return h(
    'p.hint',
    null,
    `The list and its totals leave out ${number(pruned)} pruned and ${count(older, 'older recording')}. `,
    flawed > 0 && `Of these, ${number(flawed)} are incomplete or unverified. `,
    button('List all', listAll),
  );
}

/** @param {api.Recording[]} recordings */
function recordingTiles(recordings) {
  const held = recordings.filter(r => r.holds).length;
  const incomplete = recordings.filter(r => r.tone === 'bad').length; // The node chooses the colour of each verdict.
  const unverified = recordings.filter(r => r.verdict === 'unverified').length;
  const size = sum(recordings, r => r.bytes_disk);
  const messages = sum(recordings, r => r.messages);
  return [
    tile('Recordings', number(recordings.length), `${number(held)} on hold`),
    tile(
      'Incomplete',
      number(incomplete),
      `and ${number(unverified)} unverified`,
      incomplete > 0 ? 'bad' : unverified > 0 && 'warn',
    ),
    tile('Size', bytes(size), count(messages, 'message')),
  ];
}

/** @param {api.Forecast} forecast */
function forecastTiles({bytes_per_day: growth, seconds_until_full: secondsLeft, is_full, is_full_soon}) {
  const growthTile = tile('Growth', growth > 0 ? bytes(growth) : '–', 'a day');
  const tone = is_full ? 'bad' : is_full_soon && 'warn';
  if (secondsLeft === null) return [growthTile, tile('Disk full in', '–', growth > 0 ? 'not expected' : 'not known yet', tone)];
  return [growthTile, tile('Disk full in', duration(secondsLeft), 'at this growth', tone)];
}

/**
 * Draws how the disk is used. The reserve is the free space below which a capture stores nothing.
 * @param {api.Disk} disk
 * @param {number} archiveBytes
 */
function diskBar({size_bytes: size, free_bytes: free, reserve_bytes: reserve}, archiveBytes) {
  const parts = [
    {name: 'own', label: 'Archive', n: archiveBytes},
    {name: 'other', label: 'Other files', n: Math.max(0, size - free - archiveBytes)},
    {name: 'free', label: 'Free', n: Math.max(0, free - reserve)},
    {name: 'reserve', label: 'Reserve', n: Math.min(free, reserve)},
  ];
  /** @type {(n: number) => string} */
  const share = n => `${(100 * n) / Math.max(1, size)}%`;
  const bars = parts.map(({name, n}, i) => {
    const before = sum(parts.slice(0, i), part => part.n);
    return h('rect', {class: name, x: share(before), width: share(n), height: '100%'});
  });
  const legend = parts.map(({name, label, n}) => h('span.key', {class: name}, `${label} ${bytes(n)}`));
  return [
    h('svg', {role: 'img', 'aria-label': `${percent(free / size)} of the disk is free.`}, bars),
    h('p.readout', null, legend),
  ];
}

/**
 * @param {api.Recording[]} recordings
 * @param {api.Statements} chain the state of the signed statements, which list the stored messages for auditors
 */
function recordingsCard(recordings, chain) {
  const matching = recordings.filter(r => {
    const holds = (r.holds ?? []).map(hold => `hold ${hold.reason}`);
    const words = [r.name, r.state, r.verdict, evidenceWord(r, chain), dateTime(r.first_time), ...holds];
    return words.join(' ').toLowerCase().includes(filter.toLowerCase());
  });
  const field = h('input', {
    type: 'search',
    value: filter,
    placeholder: 'Filter by name, date or state',
    'aria-label': 'Filter the recordings',
    oninput: event => {
      filter = event.target.value;
      redraw();
    },
  });
  const list = paged(`recordings ${filter}`, matching, page => recordingTable.of(page.map(r => recordingRow(r, chain))));
  const whyEmpty = recordings.length > 0 ? 'No recording matches the filter.' : 'The archive has no recording yet.';
  const advice = [
    'This list does not read the messages. Only ',
    h('code', null, 'moldtape verify'),
    ' finds damage on the disk.',
  ];
  return card('Recordings', field, matching.length > 0 ? list : empty(whyEmpty), h('p.hint', null, advice));
}

/**
 * @param {api.Recording} r
 * @param {api.Statements} chain
 */
function recordingRow(r, chain) {
  return recordingTable.row(
    {key: r.name},
    [h('a', {href: href({view: 'day', recording: r.name})}, r.name), sub(`${r.state} · ${r.feed}`)],
    [pill(r.tone, r.verdict), r.fault && sub(r.fault), r.findings.map(text => sub(text))],
    evidenceCell(r, chain),
    [dateTime(r.first_time), sub(`to ${dateTime(r.last_time)}`)],
    number(r.messages),
    bytes(r.bytes_disk),
    r.holds?.flatMap(hold => [hold.reason, sub(`since ${dateTime(hold.time)}`)]) ?? '–',
  );
}
