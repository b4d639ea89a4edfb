// The view Replay shows the progress of a running replay, and lets the user pause it, step, seek and change its speed.
// The URL has the recording whose timeline is shown.

import {button, buttons, card, h, hint, keys, note, pill, sub, table, tile, tiles} from './dom.js';
import {clamp, count, duration, number, percent, sentence} from './format.js';
import {node, redraw, request} from './node.js';
import {paged} from './pages.js';
import {picker} from './recordings.js';
import {clock, date, dateTime, iso} from './time.js';
import {axisButton, loadTimeline, timeline} from './timeline.js';

/** @import * as api from '../api.d.ts' */
/** @import {Child} from './dom.js' */
/** @import {Verdict} from './health.js' */
/** @import {Result} from './node.js' */
/** @import {Place} from './place.js' */

/**
 * These are recorded times, in milliseconds since 1970.
 * @typedef {{start: number, end: number, position: number}} Progress
 */

const recordingTable = table('Recording', 'State', 'Sent as', 'Lines', '#First', '#Sent below', '#Last');
const impairmentTable = table('Line', 'Impairment', '#Packets', '#Dropped', '#Duplicated', '#Reordered', '#Delayed');

let commandError = '';

/**
 * @param {api.ReplayStatus} status
 * @returns {Verdict}
 */
export function replayVerdict({state, sessions, impaired, late, late_seconds}) {
  if (late)
    return {tone: 'warn', title: `The replay is ${duration(late_seconds)} late`, detail: 'If this lasts, lower the speed.'};
  switch (state) {
    case 'waiting':
      return {tone: 'warn', title: 'The replay waits at a hole', detail: 'It continues when the hole is repaired.'};
    case 'playing': {
      const title = `Playing ${sessions.length === 1 ? sessions[0].session : count(sessions.length, 'recording')}`;
      if (!impaired) return {tone: 'good', title, detail: 'The packets are sent on schedule.'};
      const detail = `The replay disturbs ${count(impaired.length, 'line')} on purpose.`;
      return {tone: 'good', title: `${title} with impairments`, detail};
    }
    case 'paused':
      return {tone: 'idle', title: 'The replay is paused', detail: 'No message is sent until you resume or step.'};
    case 'ended':
      return {tone: 'idle', title: 'The replay has ended', detail: 'No more messages are sent.'};
    default:
      return {tone: 'idle', title: `The replay is ${state}`, detail: null};
  }
}

/**
 * Sends a command. Its answer is the new status, so the page need not wait for the next event.
 * @param {string} command
 * @param {Record<string, string>} [parameters]
 */
async function send(command, parameters) {
  /** @type {Result<api.ReplayStatus>} */
  const {data, error} = await request(`${command}?${new URLSearchParams(parameters)}`, 'POST');
  if (data) node.status = data;
  commandError = data ? '' : sentence(`The command has failed: ${error}`);
  redraw();
}

/**
 * @param {api.ReplayStatus} status
 * @param {Place} here
 * @returns {Child}
 */
export function replayView(status, here) {
  const start = Date.parse(status.start_time);
  const end = Date.parse(status.end_time);
  const position = clamp(Date.parse(status.position ?? status.start_time), start, end);
  const progress = {start, end, position};
  return [
    progressTiles(status, progress),
    timelineCard(status, progress, here),
    status.impaired && impairmentsCard(status.impaired),
    recordingsCard(status),
  ];
}

/**
 * @param {api.ReplayStatus} status
 * @param {Progress} progress
 */
function progressTiles(status, {position, end}) {
  const ofLoops = status.loops > 0 ? ` of ${status.loops}` : ''; // 0 means forever.
  const loop = status.loops !== 1 && `loop ${status.loop}${ofLoops}, `;
  return tiles(
    tile('Position', clock(position, 'HH:MM:SS.n'.length), date(position)),
    tile('Progress', `${status.percent.toFixed(1)}%`, ['of the messages, ', loop, `ends at ${clock(end)}`]),
    speedTile(status),
    tile('Lateness', duration(status.late_seconds), `at most ${duration(status.late_max_seconds)}`, status.late && 'warn'),
    tile('Sent', number(status.messages), `messages in ${count(status.packets, 'packet')}`),
  );
}

/** @param {api.ReplayStatus} status */
function speedTile({pace, speed, rate_unit}) {
  // The pace decides what speed means: units per second for "rate", and otherwise a multiple of the recorded pace.
  if (pace === 'max') return tile('Speed', 'maximum', 'without pacing');
  if (pace === 'rate') return tile('Speed', `${number(speed)}/s`, rate_unit);
  return tile('Speed', `${Number(speed.toPrecision(4))}×`, 'of the recorded pace');
}

/**
 * Returns the buttons, and the handlers for clicks and keys on the timeline.
 * @param {api.ReplayStatus} status
 * @param {Progress} progress
 */
function controls({state, pace, speed}, {start, end, position}) {
  const isPaused = state === 'paused';
  const stride = Math.max(1000, (end - start) / 100); // An arrow key moves by 1 %, but at least by a second.
  /** @param {number} time */
  const seek = time => send('seek', {time: iso(clamp(time, start, end))});
  const toggle = () => send(isPaused ? 'resume' : 'pause');
  const step = () => send('step');
  const faster = () => send('speed', {x: String(speed * 2)});
  const slower = () => send('speed', {x: String(speed / 2)});
  const onkeydown = keys({
    ' ': toggle,
    '.': step,
    '+': faster,
    '=': faster,
    '-': slower,
    Home: () => seek(start),
    ArrowLeft: () => seek(position - stride),
    ArrowRight: () => seek(position + stride),
    PageDown: () => seek(position - 10 * stride),
    PageUp: () => seek(position + 10 * stride),
  });
  const toolbar = buttons(
    'Replay',
    button(isPaused ? 'Resume' : 'Pause', toggle, {class: 'primary'}),
    button('Step', step),
    pace !== 'max' && [button('Slower', slower), button('Faster', faster)],
  );
  return {toolbar, seek, onkeydown};
}

/**
 * @param {api.ReplayStatus} status
 * @param {Progress} progress
 * @param {Place} here
 */
function timelineCard(status, progress, here) {
  const {start, end, position} = progress;
  const names = status.sessions.map(s => s.session);
  const shown = names.find(name => name === here.recording) ?? names[0];
  const {data, placeholder} = loadTimeline(shown, {from: start, to: Math.max(end, start + 1000)});
  const {toolbar, seek, onkeydown} = controls(status, progress);
  const attrs = {
    onkeydown,
    role: 'slider',
    'aria-label': 'Position',
    'aria-valuemin': start,
    'aria-valuemax': end,
    'aria-valuenow': position,
    'aria-valuetext': dateTime(position),
    'aria-describedby': 'keys',
  };
  return card(
    'Timeline',
    [names.length > 1 && picker({view: 'replay'}, names, shown), axisButton(), status.state !== 'ended' && toolbar],
    h('div', {role: 'alert'}, commandError && note('bad', commandError)),
    data ? timeline(data, {onpick: seek, position, attrs}) : placeholder,
    hint('Click to seek.', '← → seek, Home rewinds, Space pauses, the period key steps, + and − set the speed.'),
  );
}

/** @param {api.ReplayStatus} status */
function recordingsCard(status) {
  /** @param {api.ReplayedSession} s */
  const row = s => {
    const state = s.state === 'playing' ? status.state : s.state; // The recordings pause and wait only together.
    const statePill = pill(state === 'playing' ? 'good' : 'idle', state);
    const last = String(BigInt(s.end_seq) - 1n); // end_seq is exclusive.
    return recordingTable.row(null, s.session, statePill, s.as_session, s.lines.join(', '), s.first_seq, s.next_seq, last);
  };
  const list = paged('replayed', status.sessions, page => recordingTable.of(page.map(row)));
  return card('Recordings', null, list);
}

/**
 * Impairments are faults that the replay adds on purpose to a line (one copy of the feed), to test a receiver.
 * @param {api.ImpairedLine[]} lines
 */
function impairmentsCard(lines) {
  const list = paged('impairments', lines, page => impairmentTable.of(page.map(impairmentRow)));
  return card('Impairments', sub('The numbers count packets.'), list);
}

/** @param {api.ImpairedLine} line */
function impairmentRow(line) {
  /** @type {(packets: number) => Child} */
  const affected = packets => (packets > 0 ? [number(packets), sub(percent(packets / line.packets))] : h('span.zero', null, '0'));
  return impairmentTable.row(
    null,
    [`Line ${line.line}`, sub(line.session)],
    h('code', null, line.impairment),
    number(line.packets),
    ...[line.lost, line.duplicated, line.reordered, line.delayed].map(affected),
  );
}
