// The view Now shows the problems, a tile for each channel, and the clients of the node. A tile leads to the details.
import {h, bytes, card, clock, count, dateTime, duration, empty, nameOf, note, number, percent, pill, range, sub, sum,
  table, tile, tiles} from './dom.js';
import {node, href} from './node.js';
import {adviceOf, heading, holesOf, toneOf, verdictTone} from './health.js';
import {sparkline} from './chart.js';
import {newestFirst} from './day.js';
import {command} from './commands.js';
import {paged} from './pages.js';

const maxCases = 5, maxRows = 10;
const maxDetailed = 3, maxLarge = 48; // channels
const captured = table('Channel', 'State', 'Trend', '#Messages/s', '#Open gaps', '#Requests sent', '#Repaired', '#Lost',
  '#On disk up to');
const served = table('Recording', 'State', 'Verdict', '#Messages', '#First', '#On disk up to', '#Holes', '#Last message');
const clients = table('Client', 'Last request', '#Requests', '#Answered', '#Sent', 'Refused');
const readers = table('Reader', 'Session', 'State', '#Next', '#Messages behind');

const rateOf = c => node.rates.get(c.channel)?.at(-1) ?? c.rate_per_second.messages;
const durable = s => BigInt(s.durable_seq) > BigInt(s.first_seq) ? String(BigInt(s.durable_seq) - 1n) : '–';
const toned = (n, tone) => h('span', {class: n ? tone : 'zero'}, number(n));
const dayLink = (name, text) => h('a', {href: href({view: 'day', recording: name})}, text);
const counts = byName => Object.entries(byName ?? {}).filter(([, n]) => n).sort((a, b) => b[1] - a[1])
  .map(([name, n]) => `${name.replaceAll('_', ' ')} ${number(n)}`).join(', ');
const wide = (columns, content) => h('tr.wide', null, h('td', {colspan: columns}, content));

const channelLink = (channel, attrs, ...text) => h('a', {href: href({view: 'now', channel}), ...attrs}, text);

export function nowView(status, here) {
  const {requests, streams, health} = status, captures = status.role === 'capture';
  const figures = new Map(status.channels?.map(c => [c.channel, c]));
  const all = health.channels.map(c => ({...figures.get(c.channel), ...c, tone: toneOf(c.severity)}));
  const chosen = all.filter(c => c.channel === here.channel), details = captures ? capturedCard : servedCard;
  if (chosen.length) {
    const own = health.problems.map(g => ({...g, headline: g.title, cases: g.cases.filter(p => p.channel === here.channel)}));
    return [channelLink('', {class: 'back'}, `← All ${count(all.length, 'channel')}`),
      problemList(own.filter(g => g.cases.length), true), details(chosen, status)];
  }
  const isDetailed = all.length <= maxDetailed, totals = captures ? captureTiles(all, status) : servedTiles(status);
  return [
    problemList(health.problems, isDetailed),
    isDetailed ? [totals, details(all, status)] : [plantCard(all, captures), totals],
    requests && card('Clients', sub(`${number(requests.answered)} of ${count(requests.received, 'request')} answered`),
      requests.top_clients.length ? clients.of(requests.top_clients.slice(0, maxRows).map(clientRow))
        : empty('No request has been received yet.'), more(requests.clients, '--clients')),
    streams?.readers > 0 && card('Readers of recovery streams', sub(counts(streams.states)),
      readers.of(streams.list.slice(0, maxRows).map(r =>
        readers.row({key: r.addr}, r.addr, r.session, r.state, r.next_seq, number(r.lag)))),
      more(streams.readers, '--json')),
  ];
}

const more = (n, flag) => n > maxRows && empty(`These are ${maxRows} of ${number(n)}. See moldtape status ${flag}.`);

function clientRow(c) {
  return clients.row({key: c.client + c.server}, [c.client, !c.allowed && sub('is not in an allowed network')],
    [c.session ? `${c.session} ${range(c)}` : '–', sub(dateTime(c.last))],
    number(c.received), number(c.answered), bytes(c.bytes), counts(c.refused) || '–');
}

function problemList(groups, isOpen) {
  const entry = g => h('details', {key: `${g.title} ${g.cases[0].cause}`, class: toneOf(g.severity), open: isOpen && g.severity !== 'notice' ? '' : null},
    h('summary', null, pill(toneOf(g.severity), g.severity), h('strong', null, heading(g.headline)),
      sub(channelsOf(g).length > 1 ? channelsOf(g).join(', ') : g.cases[0].text)),
    paged(`cases ${g.title}`, g.cases, page => page.map(caseRow), maxCases),
    h('p.advice', null, adviceOf(g)));
  return groups.length > 0 && h('section.card.problems', {key: isOpen, 'aria-label': 'Problems'}, groups.map(entry));
}

const channelsOf = g => [...new Set(g.cases.map(p => p.channel))];

const caseRow = p => h('p', {key: `${p.channel} ${p.line}`}, p.channel && [channelLink(p.channel, null, p.channel), ': '], p.text,
  p.since && h('span.zero', null, ` · since ${dateTime(p.since)}`),
  p.recording && [' · ', dayLink(p.recording, 'Show the timeline'), sub(command('repair', p.recording, '--from', 'SOURCE'))]);

// plantCard keeps the order of the channels, so that a tile stays in its place.
function plantCard(all, captures) {
  const isLarge = all.length <= maxLarge, hasLongNames = all.some(c => c.channel.length > 7);
  const legend = [...new Map(all.map(c => [c.word, c.tone]))].sort().map(([word, tone]) =>
    h('span.link', {class: tone}, `${word}: ${all.filter(c => c.word === word).length}`));
  const tileOf = c => channelLink(c.channel, {key: c.channel, class: c.tone, title: `${c.channel}: ${c.word}`},
    h('b', null, c.channel), isLarge && sub(captures && c.tone === 'good' ? `${number(rateOf(c))} messages/s` : c.word));
  return card('Channels', legend, h('div.plant', {class: isLarge ? 'large' : hasLongNames && 'long'}, all.map(tileOf)));
}

function captureTiles(all, {disk, upload}) {
  const gaps = sum(all, c => c.open?.gaps), lost = sum(all, c => c.lost);
  return tiles(
    tile('Messages/s', number(sum(all, rateOf)), `${bytes(sum(all, c => c.rate_per_second.bytes))}/s`),
    tile('Stored', number(sum(all, c => c.messages)), 'messages since the start'),
    tile('Open gaps', number(gaps), `${count(sum(all, c => c.open?.messages), 'message')} awaited`, gaps && 'warn'),
    tile('Repaired', number(sum(all, c => c.messages_repaired)), 'messages since the start'),
    tile('Lost', number(lost), 'messages in holes', lost && 'bad'),
    disk && tile('Disk free', bytes(disk.free_bytes), `of ${bytes(disk.size_bytes)}`),
    upload && tile('To upload', bytes(upload.bytes), `${count(upload.segments, 'segment')} for ${upload.bucket}`));
}

const capturedCard = shown =>
  card('Channels', sub('Requests, repairs and lines are counted since the start, or since a reload changed the channel.'),
    captured.of(shown.map(channelRows), {class: 'channels'}));

function channelRows(c) {
  const s = c.sessions.findLast(s => s.state === 'live') ?? c.sessions.at(-1);
  const live = c.sessions.filter(s => s.state === 'live').length;
  const discarded = counts({dropped_by_the_kernel: c.kernel_dropped, dropped_from_a_full_queue: c.queue_dropped,
    malformed: c.malformed, implausible: c.implausible, in_conflict: c.conflicts, of_another_session: c.wrong_session});
  const remarks = [
    c.open?.gaps && `The capture waits for ${c.open.ranges.map(range).join(', ')}${c.open.gaps > c.open.ranges.length ? ' and more' : ''}.`,
    ...c.recovering.map(r => `The capture fetches ${r.session} ${range(r)} from ${r.peer}; ${number(r.messages)} so far.`),
    discarded && `Discarded since the start: ${discarded}.`].filter(Boolean);
  const rows = [
    captured.row({class: 'channel'},
      [h('strong', null, c.channel), sub(s && [dayLink(nameOf(s), live > 1 ? nameOf(s) : s.session), ' · '],
        live > 1 && `${live - 1} more · `, c.feed.name)],
      pill(c.tone, c.word), sparkline(node.rates.get(c.channel)), h('strong', null, number(rateOf(c))),
      toned(c.open?.gaps ?? 0, 'warn'), toned(c.naks_sent), toned(c.messages_repaired), toned(c.lost ?? 0, 'bad'),
      s ? [durable(s), sub(s.lag_seconds ? `${duration(s.lag_seconds)} behind` : 'up to date')] : '–'),
    c.lines.map(line => lineRow(c, line)),
    remarks.length > 0 && wide(9, remarks.map(text => note('idle', text))),
  ];
  return rows.flat().filter(Boolean).map(row => ({...row, attrs: {...row.attrs, key: c.channel}}));
}

// lineState has the colour of the line's most urgent problem.
function lineState(c, line) {
  const group = node.status.health.problems.find(g => g.cases.some(p => p.channel === c.channel && p.line === line.line));
  return [group ? toneOf(group.severity) : line.state === 'live' ? 'good' : 'idle', line.state];
}

function lineRow(c, line) {
  const rates = node.rates.get(`${c.channel} ${line.line}`);
  const [tone, word] = lineState(c, line);
  const facts = [
    line.state !== 'live' && (line.last_packet ? `last packet at ${clock(line.last_packet)}` : 'no packet yet'),
    `missed ${number(line.lost)}` +
      (line.lost ? ` (${percent(line.lost / (line.messages - line.repeated + line.lost))})` : ''),
    line.state === 'live' && line.compared && `first in ${percent(line.first / line.compared)}`,
    line.state === 'live' && line.skew_seconds.count && `lag ${duration(line.skew_seconds.p50)}`];
  return h('tr.line', null,
    h('td', null, h('b', null, `Line ${line.line} `), line.addr),
    h('td', null, h('span.link', {class: tone}, word)),
    h('td', null, sparkline(rates)), h('td.number', null, rates ? number(rates.at(-1)) : '–'),
    h('td.facts', {colspan: 5}, facts.filter(Boolean).join(' · ')));
}

const servedRow = s => served.row({key: s.name}, dayLink(s.name, s.name), s.state,
  s.fault ? pill('bad', 'fault') : pill(verdictTone(s.verdict), s.verdict),
  number(s.messages), s.first_seq, durable(s), toned(holesOf(s), 'bad'), dateTime(s.last_time));

function servedTiles({requests, streams, live, relay}) {
  const hasClients = Boolean(requests || streams || relay || live?.logins || live?.refused);
  return hasClients && tiles(
    requests && [
      tile('Requests received', number(requests.received), `from ${count(requests.clients, 'client')}`),
      tile('Answered', number(requests.answered), `${count(requests.messages, 'message')}, ${bytes(requests.bytes)}`),
      tile('Refused', number(sum(Object.values(requests.refused), n => n)), counts(requests.refused) || 'requests')],
    streams && tile('Stream readers', number(streams.readers), `${count(streams.messages, 'message')} sent`),
    live && tile('Book clients', number(live.clients),
      `${count(live.logins, 'login')}, ${number(live.refused)} refused, ${number(live.closed_slow)} too slow`));
}

function servedCard(shown, {relay, omitted}) {
  const recordings = newestFirst(shown.flatMap(c => c.sessions.map(s => ({...s, name: nameOf(s, c.channel)}))));
  return !relay && card('Served recordings', omitted?.older > 0 && sub(`The view Archive lists ${count(omitted.older, 'older recording')}.`),
    recordings.length ? paged('served', recordings, page => served.of(page.map(servedRow)))
      : empty('The archive has no recording yet.'));
}
