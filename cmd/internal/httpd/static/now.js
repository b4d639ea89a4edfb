// The view Now shows the problems of a node, its channels, and its clients. A few channels are shown with their details.
// More of them get a tile each, which leads to the details of that channel; the URL then has it as "channel".
// A node either captures channels or serves stored ones. A line is one of the redundant copies of a feed. A gap has messages
// that are still requested, and a hole has those that a recording lacks. The API calls recordings "sessions".
// The URL may name a line of the channel as "line", or the title of a problem as "show".

import {sparkline} from './chart.js';
import {command} from './commands.js';
import {card, empty, h, note, pill, sub, table, tile, tiles} from './dom.js';
import {bytes, count, duration, nameOf, number, percent, range, sum} from './format.js';
import {adviceOf, heading, linkTo, severityTone, verdictTone} from './health.js';
import {node} from './node.js';
import {paged} from './pages.js';
import {href, place} from './place.js';
import {plantCard} from './plant.js';
import {newestFirst} from './recordings.js';
import {clock, dateTime} from './time.js';

/** @import * as api from '../api.d.ts' */
/** @import {Child, Tag, Tone} from './dom.js' */
/** @import {Place} from './place.js' */

/** @typedef {api.CapturedChannel & api.ChannelHealth} Captured */

const casesPerPage = 5;
const maxClientRows = 10;
const maxDetailedChannels = 3;

const capturedColumns = [
  'Channel',
  'State',
  'Trend',
  '#Messages/s',
  '#Open gaps',
  '#Requests sent',
  '#Repaired',
  '#Lost',
  '#On disk up to',
];
const capturedTable = table(...capturedColumns);
const servedTable = table('Recording', 'State', 'Verdict', '#Messages', '#First', '#On disk up to', '#Holes', '#Last message');
const clientTable = table('Client', 'Last request', '#Requests', '#Answered', '#Sent', 'Refused');
const readerTable = table('Reader', 'Session', 'State', '#Next', '#Messages behind');

/**
 * @param {api.NodeStatus} status
 * @param {Place} here
 * @returns {Child}
 */
export function nowView(status, here) {
  const {requests, streams, health} = status;
  const chosen = health.channels.filter(c => c.channel === here.channel);
  if (chosen.length > 0) {
    const back = h('a.back', {href: href({view: 'now'})}, `← All ${count(health.channels.length, 'channel')}`);
    const problems = problemsOf(chosen[0].channel, health.problems);
    return [back, problemList(problems, {isOpen: true}), detailsCard(status, chosen)];
  }
  const isDetailed = health.channels.length <= maxDetailedChannels;
  const totals = status.role === 'capture' ? captureTiles(status) : servedTiles(status);
  const rates = new Map(status.role === 'capture' ? status.channels.map(c => [c.channel, rateOf(c)]) : []);
  return [
    problemList(health.problems, {isOpen: isDetailed}),
    isDetailed ? [totals, detailsCard(status, health.channels)] : [plantCard(health.channels, rates), totals],
    requests && clientsCard(requests),
    streams && streams.readers > 0 && readersCard(streams),
  ];
}

/**
 * Adds the figures of the status to the health of each channel.
 * @template {{channel: string}} T
 * @param {api.ChannelHealth[]} channels
 * @param {T[] | null} figures
 * @returns {(T & api.ChannelHealth)[]}
 */
function withFigures(channels, figures) {
  const byName = new Map(figures?.map(c => [c.channel, c]));
  return channels.flatMap(health => {
    const found = byName.get(health.channel);
    return found ? [{...found, ...health}] : [];
  });
}

/**
 * @param {api.NodeStatus} status
 * @param {api.ChannelHealth[]} channels
 */
function detailsCard(status, channels) {
  if (status.role === 'capture') return capturedCard(withFigures(channels, status.channels), status.health.problems);
  // A relay only passes on live books, and has no recordings.
  return !status.relay && servedCard(withFigures(channels, status.channels), status.omitted?.older ?? 0);
}

/** @type {(recording: string, text: string) => Tag} */
const dayLink = (recording, text) => h('a', {href: href({view: 'day', recording})}, text);

/** @type {(n: number, tone?: Tone) => Tag} A zero is faint, and any other number has the tone. */
const counter = (n, tone) => h('span', {class: n === 0 ? 'zero' : tone}, number(n));

/**
 * node.rates has the recent rates between two statuses. Until there is one, the rate comes from the status itself.
 * @type {(channel: api.CapturedChannel) => number}
 */
const rateOf = c => node.rates.get(c.channel)?.at(-1) ?? c.rate_per_second.messages;

/** @type {(recording: api.Session) => string} durable_seq is the first number that is not yet on disk. */
const lastOnDisk = s => (BigInt(s.durable_seq) > BigInt(s.first_seq) ? String(BigInt(s.durable_seq) - 1n) : '–');

/**
 * Lists the counts that are not 0, the largest first: "too old 12, malformed 3".
 * @param {api.Counts | null} counts
 */
function countsText(counts) {
  return Object.entries(counts ?? {})
    .filter(([, n]) => n > 0)
    .sort(([, a], [, b]) => b - a)
    .map(([name, n]) => `${name.replaceAll('_', ' ')} ${number(n)}`)
    .join(', ');
}

/**
 * The node groups similar problems, and each one is a "case" of its group. This keeps the cases of one channel.
 * The group's title replaces its headline, because the headline speaks of all channels.
 * @param {string} channel
 * @param {api.ProblemGroup[]} groups
 */
function problemsOf(channel, groups) {
  return groups
    .map(group => ({...group, headline: group.title, cases: group.cases.filter(problem => problem.channel === channel)}))
    .filter(group => group.cases.length > 0);
}

/**
 * @param {api.ProblemGroup[]} groups
 * @param {{isOpen: boolean}} options whether the cases are visible at first
 */
function problemList(groups, {isOpen}) {
  const entries = groups.map(group => problemEntry(group, isOpen && group.severity !== 'notice'));
  return entries.length > 0 && h('section.card.problems', {key: isOpen, 'aria-label': 'Problems'}, entries);
}

/**
 * @param {api.ProblemGroup} group
 * @param {boolean} isOpen
 */
function problemEntry(group, isOpen) {
  const tone = severityTone(group.severity);
  const channels = [...new Set(group.cases.map(problem => problem.channel))];
  const [first] = group.cases;
  const preview = channels.length > 1 ? channels.join(', ') : first.text;
  const isTarget = place().show === group.title;
  // With another key, a link opens the entry even if the user has closed it.
  const key = `${group.title} ${first.cause} ${isTarget}`;
  return h(
    'details',
    {key, class: isTarget ? `${tone} target` : tone, open: isOpen || isTarget ? '' : null},
    h('summary', null, pill(tone, group.severity), h('strong', null, heading(group.headline)), sub(preview)),
    paged(`cases ${group.title}`, group.cases, page => page.map(caseRow), casesPerPage),
    h('p.advice', null, adviceOf(group)),
  );
}

/** @param {api.Problem} problem */
function caseRow(problem) {
  const {channel, line, text, since, recording} = problem;
  const link = linkTo(problem);
  const leadsToOtherView = link && link.to.view !== 'now';
  return h(
    'p',
    {key: `${channel} ${line}`},
    channel && [h('a', {href: href({view: 'now', channel, line})}, channel), ': '],
    text,
    since && h('span.zero', null, ` · since ${dateTime(since)}`),
    leadsToOtherView && [' · ', h('a', {href: href(link.to)}, link.text)],
    recording && sub(command('repair', recording, '--from', 'SUPPLIER')),
  );
}

/** @param {api.CaptureStatus} status */
function captureTiles({health, channels, disk, upload}) {
  const byteRate = sum(channels, c => c.rate_per_second.bytes);
  const stored = sum(channels, c => c.messages);
  const gaps = sum(channels, c => c.open?.gaps);
  const awaited = sum(channels, c => c.open?.messages);
  const repaired = sum(channels, c => c.messages_repaired);
  const lost = sum(health.channels, c => c.lost);
  return tiles(
    tile('Messages/s', number(sum(channels, rateOf)), `${bytes(byteRate)}/s`),
    tile('Stored', number(stored), 'messages since the start'),
    tile('Open gaps', number(gaps), `${count(awaited, 'message')} still requested`, gaps > 0 && 'warn'),
    tile('Repaired', number(repaired), 'messages since the start'),
    tile('Lost', number(lost), 'messages in holes', lost > 0 && 'bad'),
    disk && tile('Disk free', bytes(disk.free_bytes), `of ${bytes(disk.size_bytes)}`),
    upload && tile('To upload', bytes(upload.bytes), `${count(upload.segments, 'segment')} for ${upload.bucket}`),
  );
}

/**
 * @param {Captured[]} channels
 * @param {api.ProblemGroup[]} problems
 */
function capturedCard(channels, problems) {
  const rows = channels.map(c => [channelRow(c), c.lines.map(line => lineRow(c.channel, line, problems)), remarksRow(c)]);
  return card(
    'Channels',
    sub('Requests, repairs and lines are counted since the start, or since a reload changed the channel.'),
    capturedTable.of(rows, {class: 'channels'}),
  );
}

/** @param {Captured} c */
function channelRow(c) {
  const live = c.sessions.filter(s => s.state === 'live');
  const newest = live.at(-1) ?? c.sessions.at(-1);
  const hasSeveral = live.length > 1;
  const name = newest ? nameOf(newest.channel, newest) : '';
  const link = newest && [dayLink(name, hasSeveral ? name : newest.session), ' · '];
  const lag = newest?.lag_seconds ? `${duration(newest.lag_seconds)} behind` : 'up to date';
  return capturedTable.row(
    {key: c.channel, class: 'channel'},
    [h('strong', null, c.channel), sub(link, hasSeveral && `${live.length - 1} more · `, c.feed.name)],
    pill(severityTone(c.severity), c.word),
    sparkline(node.rates.get(c.channel)),
    h('strong', null, number(rateOf(c))),
    counter(c.open?.gaps ?? 0, 'warn'),
    counter(c.naks_sent),
    counter(c.messages_repaired),
    counter(c.lost ?? 0, 'bad'),
    newest ? [lastOnDisk(newest), sub(lag)] : '–',
  );
}

/** @param {Captured} c */
function remarksRow(c) {
  const remarks = [];
  if (c.open?.gaps) {
    const more = c.open.gaps > c.open.ranges.length ? ' and more' : '';
    remarks.push(`The capture still requests ${c.open.ranges.map(range).join(', ')}${more}.`);
  }
  for (const r of c.recovering) {
    remarks.push(`The capture fetches ${r.session} ${range(r)} from ${r.peer}; ${number(r.messages)} so far.`);
  }
  const discarded = countsText({
    dropped_by_the_kernel: c.kernel_dropped,
    dropped_from_a_full_queue: c.queue_dropped,
    malformed: c.malformed,
    implausible: c.implausible,
    in_conflict: c.conflicts,
    of_another_session: c.wrong_session,
  });
  if (discarded) remarks.push(`Not recorded since the start: ${discarded}.`);
  if (c.strays) remarks.push(`Stray messages, which fit no take and are kept beside one: ${number(c.strays)}.`);
  const notes = remarks.map(text => note('idle', text));
  return notes.length > 0 && h('tr.wide', {key: c.channel}, h('td', {colspan: capturedColumns.length}, notes));
}

/**
 * @param {string} channel
 * @param {api.CapturedLine} line
 * @param {api.ProblemGroup[]} problems the most urgent first
 */
function lineRow(channel, line, problems) {
  const rates = node.rates.get(`${channel} ${line.line}`);
  const rate = rates?.at(-1);
  const problem = problems.find(group => group.cases.some(p => p.channel === channel && p.line === line.line));
  const toneWithoutProblem = line.state === 'live' ? 'good' : 'idle';
  return h(
    'tr.line',
    {key: channel, class: place().line === line.line && 'target'},
    h('td', null, h('b', null, `Line ${line.line} `), line.addr),
    h('td', null, h('span.link', {class: problem ? severityTone(problem.severity) : toneWithoutProblem}, line.state)),
    h('td', null, sparkline(rates)),
    h('td.number', null, rate === undefined ? '–' : number(rate)),
    h('td.facts', {colspan: 5}, lineFacts(line).join(' · ')),
  );
}

/** @param {api.CapturedLine} line */
function lineFacts(line) {
  const expected = line.messages - line.repeated + line.lost; // the distinct messages that it should have delivered
  const lost = line.lost > 0 ? `lost ${number(line.lost)} (${percent(line.lost / expected)})` : 'lost 0';
  if (line.state !== 'live') return [line.last_packet ? `last packet at ${clock(line.last_packet)}` : 'no packet yet', lost];
  const facts = [lost];
  if (line.compared > 0) facts.push(`first in ${percent(line.first / line.compared)}`);
  if (line.skew_seconds.count > 0) facts.push(`lag ${duration(line.skew_seconds.p50)}`);
  return facts;
}

/** @param {api.RetransmitStatus} status */
function servedTiles({requests, streams, live, relay}) {
  const hasClients = requests || streams || relay || live?.logins || live?.refused;
  if (!hasClients) return null;
  const logins = live && `${count(live.logins, 'login')}, ${number(live.refused)} refused, ${number(live.closed_slow)} too slow`;
  return tiles(
    requests && requestTiles(requests),
    streams && tile('Stream readers', number(streams.readers), `${count(streams.messages, 'message')} sent`),
    live && tile('Book clients', number(live.clients), logins),
  );
}

/** @param {api.Requests} requests */
function requestTiles(requests) {
  const refused = sum(Object.values(requests.refused), n => n);
  return [
    tile('Requests received', number(requests.received), `from ${count(requests.clients, 'client')}`),
    tile('Answered', number(requests.answered), `${count(requests.messages, 'message')}, ${bytes(requests.bytes)}`),
    tile('Refused', number(refused), countsText(requests.refused) || 'requests'),
  ];
}

/**
 * @param {api.ServedChannel[]} channels
 * @param {number} omitted the older recordings, which the status does not list
 */
function servedCard(channels, omitted) {
  const recordings = newestFirst(channels.flatMap(c => c.sessions.map(s => ({...s, name: nameOf(c.channel, s)}))));
  const list = paged('served', recordings, page => servedTable.of(page.map(servedRow)));
  return card(
    'Recordings',
    omitted > 0 && sub(`The view Archive lists ${count(omitted, 'older recording')}.`),
    recordings.length > 0 ? list : empty('The archive has no recording yet.'),
  );
}

/** @param {api.ServedSession & {name: string}} s */
function servedRow(s) {
  const holes = s.holes - (s.open_gaps ?? 0); // An open gap may still be filled.
  return servedTable.row(
    {key: s.name},
    dayLink(s.name, s.name),
    s.state,
    s.fault ? pill('bad', 'fault') : pill(verdictTone(s.verdict), s.verdict),
    number(s.messages),
    s.first_seq,
    lastOnDisk(s),
    counter(holes, 'bad'),
    dateTime(s.last_time),
  );
}

/** @type {(total: number, flag: string) => Child} */
const moreRowsHint = (total, flag) =>
  total > maxClientRows && empty(`These are ${maxClientRows} of ${number(total)}. See moldtape status ${flag}.`);

/** @param {api.Requests} requests */
function clientsCard(requests) {
  const rows = requests.top_clients.slice(0, maxClientRows).map(clientRow);
  return card(
    'Clients',
    sub(`${number(requests.answered)} of ${count(requests.received, 'request')} answered`),
    rows.length > 0 ? clientTable.of(rows) : empty('No request has been received yet.'),
    moreRowsHint(requests.clients, '--clients'),
  );
}

/** @param {api.Client} c */
function clientRow(c) {
  return clientTable.row(
    {key: c.client + c.server},
    [c.client, !c.allowed && sub('is not in an allowed network')],
    [c.session ? `${c.session} ${range(c)}` : '–', sub(dateTime(c.last))],
    number(c.received),
    number(c.answered),
    bytes(c.bytes),
    countsText(c.refused) || '–',
  );
}

/** @param {api.Streams} streams */
function readersCard({list, states, readers}) {
  const shown = list.slice(0, maxClientRows);
  const rows = shown.map(r => readerTable.row({key: r.addr}, r.addr, r.session, r.state, r.next_seq, number(r.lag)));
  return card('Readers of recovery streams', sub(countsText(states)), readerTable.of(rows), moreRowsHint(readers, '--json'));
}
