// The view Archive lists the days, the recordings, the statements and the audit log, and forecasts the disk.
import {h, button, bytes, card, count, dateTime, duration, empty, number, percent, pill, sub, sum, table, tile,
  tiles} from './dom.js';
import {archive, href, listAll, redraw} from './node.js';
import {gridCard} from './grid.js';
import {missingArchive, newestFirst} from './day.js';
import {auditCard, stampOf, statementsCard} from './audit.js';
import {paged} from './pages.js';

const list = table('Recording', 'Verdict', 'Evidence', 'Period', '#Messages', '#Size', 'Hold');
let filter = '';

export function archiveView(status, here) {
  if (!archive().data) return missingArchive(archive());
  const {recordings, omitted, disk, forecast, evidence} = archive().data;
  const all = newestFirst(recordings).map(r => ({...r, ...stampOf(r, evidence)}));
  const words = r => [r.name, r.state, r.verdict, r.stamp, dateTime(r.first_time), r.hold && `hold ${r.hold.reason}`].join(' ');
  const matching = all.filter(r => words(r).toLowerCase().includes(filter.toLowerCase()));
  const size = sum(all, r => r.bytes_disk), incomplete = all.filter(r => r.tone === 'bad').length;
  const unverified = all.filter(r => r.verdict === 'unverified').length;
  const {seconds_until_full: left, bytes_per_day: growth} = forecast, outlook = growth ? 'not expected' : 'not known yet';
  return [
    gridCard(here, all[0]?.last_time),
    omitted.pruned + omitted.older > 0 && h('p.hint', null,
      `The list and its totals leave out ${number(omitted.pruned)} pruned and ${count(omitted.older, 'older recording')}. `,
      omitted.flawed > 0 && `Of these, ${number(omitted.flawed)} are incomplete or unverified. `, button('List all', listAll)),
    tiles(
      tile('Recordings', number(all.length), `${number(all.filter(r => r.hold).length)} on hold`),
      tile('Incomplete', number(incomplete), `and ${number(unverified)} unverified`, incomplete ? 'bad' : unverified && 'warn'),
      tile('Size', bytes(size), count(sum(all, r => r.messages), 'message')),
      tile('Growth', growth ? bytes(growth) : '–', 'a day'),
      tile('Disk full in', left === null ? '–' : duration(left), left !== null ? 'at this growth' : outlook,
        forecast.is_full ? 'bad' : forecast.is_full_soon && 'warn')),
    card('Disk', null, h('div.disk', null, disk && diskBar(disk, forecast.bytes_local), h('p', null, forecast.text))),
    card('Recordings',
      h('input', {type: 'search', value: filter, placeholder: 'Filter by name, date or state',
        'aria-label': 'Filter the recordings', oninput: e => { filter = e.target.value; redraw(); }}),
      matching.length ? paged(`recordings ${filter}`, matching, page => list.of(page.map(row)))
        : empty(all.length ? 'No recording matches the filter.' : 'The archive has no recording yet.'),
      h('p.hint', null, 'This list does not read the messages. Only ', h('code', null, 'moldtape verify'),
        ' finds damage on the disk.')),
    statementsCard(evidence),
    auditCard(),
  ];
}

function row(r) {
  return list.row({key: r.name},
    [h('a', {href: href({view: 'day', recording: r.name})}, r.name), sub(`${r.state} · ${r.feed}`)],
    [pill(r.tone, r.verdict), r.fault && sub(r.fault), r.findings.map(text => sub(text))], r.stampCell,
    [dateTime(r.first_time), sub(`to ${dateTime(r.last_time)}`)],
    number(r.messages), bytes(r.bytes_disk), r.hold ? [r.hold.reason, sub(`since ${dateTime(r.hold.time)}`)] : '–');
}

function diskBar({size_bytes: size, free_bytes: free, reserve_bytes: reserve}, own) {
  const parts = [['own', 'Archive', own], ['other', 'Other files', Math.max(0, size - free - own)],
    ['free', 'Free', Math.max(0, free - reserve)], ['reserve', 'Reserve', Math.min(free, reserve)]];
  const share = n => `${100 * n / Math.max(1, size)}%`;
  return [
    h('svg', {role: 'img', 'aria-label': `${percent(free / size)} of the disk is free.`}, parts.map(([name, , n], i) =>
      h('rect', {class: name, x: share(sum(parts.slice(0, i), part => part[2])), width: share(n), height: '100%'}))),
    h('p.readout', null, parts.map(([name, text, n]) => h('span.key', {class: name}, `${text} ${bytes(n)}`))),
  ];
}
