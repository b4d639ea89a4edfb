// This module decides what is wrong, and says it in words. Red means that something is lost or failing.
import {h, clock, count, nameOf, percent, range, sentence, sum} from './dom.js';
import {archive, href} from './node.js';
import {command} from './commands.js';

const holeReasons = {
  unrecoverable: 'no line and no retransmission delivered them in time',
  quota: 'the quota of requests at the venue was spent',
  no_retransmission: 'no line delivered them, and moldtape cannot request them from this venue',
  not_captured: 'the capture did not receive them',
  damaged: 'the stored messages fail their checksum',
};
export const holeReason = reason => holeReasons[reason] ?? reason;

export const verdictTone = verdict => ({complete: 'good', intact: 'idle', unverified: 'warn'})[verdict] ?? 'bad';
const isFlawed = r => !r.stranger && r.verdict !== 'complete' && r.verdict !== 'intact';

// holesOf leaves out the open gaps of a recording in the status.
export const holesOf = s => s.holes - (s.open_gaps ?? 0);

const lossReasons = ['dropped', 'undecided'];

export function doubtText(d) {
  const accepted = d.state === 'accepted' ? 'accepted: ' : '';
  if (d.reason === 'unexplained') return `${accepted}files that differ from the inventory`;
  const what = lossReasons.includes(d.reason) ? `loss of unknown size from ${d.first_seq} on` : `possible restart ${range(d)}`;
  return `${accepted}${what} (${d.reason})`;
}

// A problem has a tone, a word for the state, a text, and advice.
const problem = (tone, word, text, ...advice) => ({tone, word, text, advice});

function repairAdvice(name, captured) {
  return [captured ? 'A minute after its session has ended, or with the capture stopped, run ' : 'To fill the holes, run ',
    command('repair', name, '--from', 'SOURCE'),
    '. SOURCE is a request server, another node, or a copy of the archive. ',
    h('a', {href: href({view: 'day', recording: name})}, 'Show the timeline')];
}

const faultProblem = (name, fault) =>
  problem('bad', 'fault', `${name}: ${fault}. `, 'Run ', command('verify', name), '.');

const doubtProblem = (r, d) => problem(verdictTone(r.verdict), r.verdict, `${r.name}: ${doubtText(d)}. `,
  'Use ', h('code', null, 'moldtape repair'), ' with a source that proves it, or accept it.');

function degradation(c, r) {
  const text = sentence(`${r.text} (since ${clock(r.since)})`);
  switch (r.reason) {
    case 'gap':
      return problem('warn', 'gap open', text, `The capture still waits for ${c.open.ranges.map(range).join(', ')}`,
        c.open.gaps > c.open.ranges.length ? ' and more' : '', '. If this lasts, check the sources of repairs.');
    case 'storage':
      return problem('bad', `storage ${c.storage.state}`, text, sentence(c.storage.advice ?? 'see the log of the node'));
    case 'line_silent':
      return problem('warn', 'line silent', text, 'Check the interface and the multicast route of that line.');
    case 'line_conflict':
      return problem('bad', 'lines differ', text, 'Check that all lines carry the same feed.');
    case 'unknown_sender':
      return problem('warn', 'unknown sender', text);
    case 'timestamps':
      return problem('warn', 'inexact times', text);
    case 'session_limit':
      return problem('bad', 'too many sessions', text);
    case 'quota':
      return problem('bad', 'quota spent', text);
    case 'request_server':
      return problem('bad', 'request server', text);
    default:
      return problem('warn', 'no packets', text, 'If the venue is sending, check the interfaces and the groups.');
  }
}

// This is the age at which the alert about holes ends too.
const week = 7 * 86400 * 1000;

// flawedRecordings finds what only the archive knows, such as the holes from before a restart.
// Loading the list also makes the node notice a repair by another process.
function flawedRecordings(c, now) {
  const unit = r => r.feed !== 'moldudp64' && !r.line_copy && r.channel.replace(/\.\w+$/, '') === c.channel;
  const flawed = (archive().data?.recordings ?? []).filter(isFlawed);
  return flawed.filter(r => (r.channel === c.channel || unit(r)) && new Date(now) - new Date(r.last_time ?? now) < week);
}

const lostEarlier = (c, r) => c.sessions.some(s => nameOf(s) === r.name) ? 0 : r.missing - r.awaited;

// lostIn counts the messages that the problems of a captured channel name.
const lostIn = (c, now) => sum(c.sessions, s => s.lost) + sum(flawedRecordings(c, now), r => lostEarlier(c, r));

function storedProblems(c, now) {
  return flawedRecordings(c, now).reverse().flatMap(r => [
    r.fault && faultProblem(r.name, r.fault),
    lostEarlier(c, r) && problem('bad', 'messages lost',
      `${r.name} has lost ${count(lostEarlier(c, r), 'message')}. `, repairAdvice(r.name, r.state === 'live')),
    r.unsequenced_lost && problem('bad', 'packets lost',
      `${r.name} has lost ${count(r.unsequenced_lost, 'unsequenced packet')}. `, 'No repair can replace them.'),
    ...r.doubts.filter(d => !d.state).slice(0, 1).map(d => doubtProblem(r, d)),
  ]).filter(Boolean);
}

// A line stays lossy after an old outage, but it needs attention only while it misses this share.
const worryingLoss = 0.01;

const lineProblems = c => c.lines.filter(line => line.state === 'live' && line.recent_loss >= worryingLoss).map(line =>
  problem('warn', 'line lossy', `Line ${line.line} has missed ${percent(line.recent_loss)} of the recent messages. `,
    'Check its network path, and whether this host drops packets.'));

function capturedProblems(c, now) {
  // Most gaps are repaired within milliseconds. They must not reorder the page.
  const lasting = c.reasons.filter(r => r.reason !== 'gap' || new Date(now) - new Date(r.since) >= 500);
  const losses = c.sessions.filter(s => s.lost).reverse().map(s => problem('bad', 'messages lost',
    `${nameOf(s)} has lost ${count(s.lost, 'message')}, most recently ${range(s.last_lost)}: ` +
    `${holeReason(s.last_lost.reason)}. `, repairAdvice(nameOf(s), Boolean(s.timing))));
  const failure = c.error ? [problem('bad', 'failed', sentence(c.error), 'Remove the cause, and restart the node.')] : [];
  return [...failure, ...losses, ...storedProblems(c, now), ...lasting.map(r => degradation(c, r)), ...lineProblems(c)];
}

// awaited reports whether the holes of a recording are open gaps. A range becomes durable when it is recorded as lost.
export const awaited = r => r.state === 'live' && BigInt(r.next_seq) >= BigInt(r.durable_seq);

function servedProblems(c) {
  return c.sessions.filter(s => s.fault || isFlawed(s) || s.open_gaps).reverse().map(s => {
    const name = nameOf(s, c.channel);
    if (s.fault) return faultProblem(name, s.fault);
    if (!isFlawed(s)) return problem('warn', 'gap open', `${name} has an open gap. `, 'Its capture still waits for it.');
    if (!holesOf(s)) return problem(verdictTone(s.verdict), s.verdict, `${name} is ${s.verdict}. `, 'Run ', command('verify', name), '.');
    return problem('bad', 'messages lost', `${name} has ${count(holesOf(s), 'hole')}, which cannot be served. `,
      repairAdvice(name, s.state === 'live'));
  });
}

function calmState({state, packets}) {
  if (state === 'ended' || state === 'stopped') return {tone: 'idle', word: state};
  return packets === 0 ? {tone: 'idle', word: 'waiting'} : {tone: 'good', word: 'recording'};
}

const tones = ['bad', 'warn', 'good', 'idle'];
export const worstFirst = (a, b) => tones.indexOf(a.tone) - tones.indexOf(b.tone);

// channels returns the channels with their problems, a tone and a word. The worst come first.
export function channels(status) {
  const captures = status.role === 'capture';
  return (status.channels ?? []).map(c => {
    const problems = (captures ? capturedProblems(c, status.time) : servedProblems(c)).sort(worstFirst);
    const {tone, word} = problems[0] ?? calmState(c);
    return {...c, problems, tone, word, lost: captures && lostIn(c, status.time)};
  }).sort(worstFirst);
}

// verdict returns the tone, the title and the detail for a capture or a retransmit node.
export function verdict(status) {
  if (status.error) return ['bad', 'The archive cannot be read', sentence(status.error)];
  if (status.relay) return ['idle', `Relaying to ${count(status.live.clients, 'client')}`, `The books come from ${status.relay}`];
  const all = channels(status), troubled = all.filter(c => c.problems.length);
  if (troubled.length) {
    const {tone, word} = troubled[0], same = troubled.filter(c => c.word === word);
    const where = same.length === 1 ? `channel ${same[0].channel}` : count(same.length, 'channel');
    const others = troubled.filter(c => c.word !== word).map(c => `${c.word} on ${c.channel}`);
    return [tone, `${sentence(word).slice(0, -2)} on ${where}`, [
      troubled.length === 1 ? same[0].problems[0].text : `${troubled.length} of ${all.length} channels need attention. `,
      others.length > 0 && `Also: ${others.slice(0, 3).join(', ')}${others.length > 3 ? ', and more' : ''}. `,
      tone === 'warn' && 'No message is recorded as lost.']];
  }
  if (status.role !== 'capture') {
    const recordings = sum(all, c => c.sessions.length) + (status.omitted?.older ?? 0);
    return recordings ? ['good', `Serving ${count(recordings, 'recording')}`, 'No recording of the venue has a hole.']
      : ['idle', 'Nothing to serve', 'The archive has no recording yet.'];
  }
  const recording = all.filter(c => c.word === 'recording').length;
  if (recording) return ['good', `Recording ${count(recording, 'channel')}`, 'Nothing is lost in the current recordings.'];
  return all.some(c => c.word === 'waiting') ? ['idle', 'Waiting for the first packet', 'The node listens on its lines.']
    : ['idle', 'All sessions have ended', 'Nothing is lost in them.'];
}
