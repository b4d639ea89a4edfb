// This module gives words and colours to what the node has judged. It has no rules of its own.
import {h, count, sentence} from './dom.js';

export const verdictTone = verdict => ({complete: 'good', intact: 'idle', unverified: 'warn'})[verdict] ?? 'bad';
export const toneOf = severity => ({critical: 'bad', ok: 'good', idle: 'idle', notice: 'idle'})[severity] ?? 'warn';

// holesOf leaves out the open gaps of a recording in the status.
export const holesOf = s => s.holes - (s.open_gaps ?? 0);

export const heading = text => sentence(text).slice(0, -2);
export const adviceOf = group => sentence(group.advice).split('`').map((part, i) => i % 2 ? h('code', null, part) : part);

// verdict returns the tone, the title and the detail for a capture or a retransmit node.
export function verdict({health, relay, live}) {
  const worst = health.problems.find(group => group.severity === health.severity);
  if (relay && !worst) return ['idle', `Relaying to ${count(live.clients, 'client')}`, `The books come from ${relay}`];
  return [toneOf(health.severity), heading(health.headline), worst ? adviceOf(worst) : 'Nothing needs attention.'];
}
