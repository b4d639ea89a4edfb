// The view Replay shows and controls a replay.
import {h, button, card, clamp, clock, count, date, dateTime, duration, hint, iso, note, number, percent, pill,
  sentence, sub, table, tile, tiles} from './dom.js';
import {node, redraw, request} from './node.js';
import {axisButton, loadTimeline, timeline} from './chart.js';
import {keys, picker} from './day.js';
import {paged} from './pages.js';

const recordings = table('Recording', 'State', 'Sent as', 'Lines', '#First', '#Sent below', '#Last');
const impairments = table('Line', 'Impairment', '#Packets', '#Dropped', '#Duplicated', '#Reordered', '#Delayed');
let refusal = '';

const speedOf = s => ({max: 'maximum', rate: `${number(s.speed)}/s`})[s.pace] ?? `${Number(s.speed.toPrecision(4))}×`;

export function replayVerdict(s) {
  const what = s.sessions.length === 1 ? s.sessions[0].session : count(s.sessions.length, 'recording');
  if (s.late) return ['warn', `The replay is ${duration(s.late_seconds)} late`, 'If this lasts, lower the speed.'];
  if (s.state === 'waiting') return ['warn', 'The replay waits at a hole', 'It continues when the hole is repaired.'];
  if (s.state === 'playing' && s.impaired) {
    return ['good', `Playing ${what} with impairments`, `The replay disturbs ${count(s.impaired.length, 'line')} on purpose.`];
  }
  if (s.state === 'playing') return ['good', `Playing ${what}`, 'The packets are sent on schedule.'];
  const detail = {paused: 'No message is sent until you resume or step.', ended: 'No more messages are sent.'}[s.state];
  return ['idle', s.state === 'ended' ? 'The replay has ended' : `The replay is ${s.state}`, detail];
}

async function command(path, query) {
  try {
    node.status = await request(`${path}?${new URLSearchParams(query)}`, 'POST');
    refusal = '';
  } catch (error) {
    refusal = sentence(`The command has failed: ${error.message}`);
  }
  redraw();
}

export function replayView(s, here) {
  const start = Date.parse(s.start_time), end = Date.parse(s.end_time), paused = s.state === 'paused';
  const position = clamp(Date.parse(s.position ?? s.start_time), start, end), stride = Math.max(1000, (end - start) / 100);
  const over = s.state === 'ended';
  const names = s.sessions.map(session => session.session);
  const name = names.includes(here.recording) ? here.recording : names[0];
  const {data, placeholder} = loadTimeline(name, {from: start, to: Math.max(end, start + 1000)});
  const seek = time => command('seek', {time: iso(clamp(time, start, end))});
  const toggle = () => command(paused ? 'resume' : 'pause'), step = () => command('step');
  const faster = () => command('speed', {x: s.speed * 2}), slower = () => command('speed', {x: s.speed / 2});
  const onkeydown = keys({' ': toggle, '.': step, '+': faster, '=': faster, '-': slower, Home: () => seek(start),
    ArrowLeft: () => seek(position - stride), ArrowRight: () => seek(position + stride),
    PageDown: () => seek(position - 10 * stride), PageUp: () => seek(position + 10 * stride)});
  return [
    tiles(
      tile('Position', clock(position, 10), date(position)),
      tile('Progress', `${s.percent.toFixed(1)}%`,
        ['of the messages, ', s.loops > 1 && `loop ${s.loop} of ${s.loops}, `, `ends at ${clock(end)}`]),
      tile('Speed', speedOf(s), {speed: 'of the recorded pace', rate: 'messages', max: 'without pacing'}[s.pace]),
      tile('Lateness', duration(s.late_seconds), `at most ${duration(s.late_max_seconds)}`, s.late && 'warn'),
      tile('Sent', number(s.messages), `messages in ${count(s.packets, 'packet')}`)),
    card('Timeline',
      [names.length > 1 && picker({view: 'replay'}, names, name), axisButton(), !over && h('div.buttons', {role: 'group', 'aria-label': 'Replay'},
        button(paused ? 'Resume' : 'Pause', toggle, {class: 'primary'}), button('Step', step),
        s.pace !== 'max' && [button('Slower', slower), button('Faster', faster)])],
      h('div', {role: 'alert'}, refusal && note('bad', refusal)),
      placeholder ?? timeline(data, {onpick: seek, position, attrs: {onkeydown, role: 'slider', 'aria-label': 'Position',
        'aria-valuemin': start, 'aria-valuemax': end, 'aria-valuenow': position, 'aria-valuetext': dateTime(position),
        'aria-describedby': 'keys'}}),
      hint('Click to seek.', '← → seek, Home rewinds, Space pauses, the period key steps, + and − set the speed.')),
    s.impaired && card('Impairments', sub('The numbers count packets.'),
      paged('impairments', s.impaired, page => impairments.of(page.map(impairmentRow)))),
    card('Recordings', null, paged('replayed', s.sessions, page => recordings.of(page.map(x => recordingRow(s, x))))),
  ];
}

function recordingRow(s, x) {
  const state = x.state === 'playing' ? s.state : x.state; // All recordings wait or stop together.
  return recordings.row(null, x.session, pill(state === 'playing' ? 'good' : 'idle', state), x.as_session,
    x.lines.join(', '), x.first_seq, x.next_seq, String(BigInt(x.end_seq) - 1n));
}

function impairmentRow(line) {
  const affected = n => n ? [number(n), sub(percent(n / line.packets))] : h('span.zero', null, 0);
  return impairments.row(null, [`Line ${line.line}`, sub(line.session)], h('code', null, line.impairment),
    number(line.packets), ...[line.lost, line.duplicated, line.reordered, line.delayed].map(affected));
}
