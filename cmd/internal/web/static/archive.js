// The view Archive lists the recordings, and forecasts the disk.
import {h, bytes, card, count, dateTime, duration, empty, number, percent, pill, sub, sum, table, tile,
  tiles} from './dom.js';
import {archive, href, redraw} from './node.js';
import {awaited} from './health.js';
import {missingArchive, newestFirst} from './day.js';

const maxRows = 100, day = 86400;
const list = table('Recording', 'Completeness', 'Period', '#Messages', '#Size', 'Hold');
let filter = '';

export function archiveView() {
  if (!archive().data) return missingArchive(archive());
  const {recordings, disk, forecast} = archive().data;
  const all = newestFirst(recordings).map(r => ({...r, ...completeness(r)}));
  const words = r => [r.name, r.state, r.word, dateTime(r.first_time), r.hold && `hold ${r.hold.reason}`].join(' ');
  const matching = all.filter(r => words(r).toLowerCase().includes(filter.toLowerCase()));
  const size = sum(all, r => r.bytes_disk), incomplete = all.filter(r => r.tone === 'bad').length;
  const {seconds_until_full: left, bytes_per_day: growth} = forecast, outlook = growth ? 'not expected' : 'not known yet';
  return [
    tiles(
      tile('Recordings', number(all.length), `${number(all.filter(r => r.hold).length)} on hold`),
      tile('Incomplete', number(incomplete), incomplete === 1 ? 'recording' : 'recordings', incomplete && 'bad'),
      tile('Size', bytes(size), count(sum(all, r => r.messages), 'message')),
      tile('Growth', growth ? bytes(growth) : '–', 'a day'),
      tile('Disk full in', left === null ? '–' : duration(left), left !== null ? 'at this growth' : outlook,
        left !== null && left < 7 * day && (left > 0 ? 'warn' : 'bad'))),
    card('Disk', null, h('div.disk', null, disk && diskBar(disk, forecast.bytes_local), h('p', null, forecast.text))),
    card('Recordings',
      h('input', {type: 'search', value: filter, placeholder: 'Filter by name, date or state',
        'aria-label': 'Filter the recordings', oninput: e => { filter = e.target.value; redraw(); }}),
      matching.length ? list.of(matching.slice(0, maxRows).map(row))
        : empty(all.length ? 'No recording matches the filter.' : 'The archive has no recording yet.'),
      matching.length > maxRows && empty(`These are the newest ${maxRows} of ${number(matching.length)}. Use the filter.`),
      h('p.hint', null, 'This list does not read the messages. Only ', h('code', null, 'moldtape verify'),
        ' finds damage on the disk.')),
  ];
}

function completeness(r) {
  const late = r.never_recorded !== '0';
  const details = [r.fault, r.missing && `${count(r.missing, 'message')} missing in ${count(r.holes, 'hole')}`,
    r.unsequenced_lost && `${count(r.unsequenced_lost, 'unsequenced packet')} lost`,
    late && `1..${r.never_recorded} never recorded`, r.pruned_messages && `${count(r.pruned_messages, 'message')} pruned`];
  const judged = (tone, word) => ({tone, word, details: details.filter(Boolean)});
  if (r.fault) return judged('bad', 'fault');
  if (r.unsequenced_lost || r.missing && !awaited(r)) return judged('bad', 'incomplete');
  if (r.missing) return judged('warn', 'gap open');
  if (late || r.pruned_messages) return judged('idle', late ? 'joined late' : 'pruned');
  return judged('good', r.state === 'ended' ? 'complete' : 'complete so far');
}

function row(r) {
  return list.row({key: r.name},
    [h('a', {href: href({view: 'day', recording: r.name})}, r.name), sub(`${r.state} · ${r.feed}`)],
    [pill(r.tone, r.word), r.details.map(text => sub(text))], [dateTime(r.first_time), sub(`to ${dateTime(r.last_time)}`)],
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
