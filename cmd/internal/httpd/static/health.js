// This module gives words and colours to the node's report on its health. It has no rules of its own,
// so that the console and `moldtape status` never disagree.

import {h} from './dom.js';
import {count, sentence} from './format.js';

/** @import * as api from '../api.d.ts' */
/** @import {Child, Tone} from './dom.js' */

/**
 * A Verdict is the banner at the top of each view, which judges the node as a whole.
 * @typedef {{tone: Tone, title: string, detail: Child}} Verdict
 */

/** @type {Partial<Record<string, Tone>>} by the verdict of one recording, which says whether it has all messages */
const verdictTones = {complete: 'good', intact: 'idle', unverified: 'warn'};

/** @type {Partial<Record<string, Tone>>} */
const severityTones = {critical: 'bad', ok: 'good', idle: 'idle', notice: 'idle'};

/** @type {(verdictOfRecording: string) => Tone} */
export const verdictTone = verdictOfRecording => verdictTones[verdictOfRecording] ?? 'bad';

/** @type {(severity: string) => Tone} */
export const severityTone = severity => severityTones[severity] ?? 'warn';

/** @type {(text: string) => string} a sentence without its full stop */
export const heading = text => sentence(text).slice(0, -'. '.length);

/**
 * Shows the parts of the advice that are in backticks as code.
 * @param {api.ProblemGroup} group
 */
export function adviceOf(group) {
  const parts = sentence(group.advice).split('`');
  return parts.map((part, i) => (i % 2 === 1 ? h('code', null, part) : part));
}

/**
 * @param {api.NodeStatus} status
 * @returns {Verdict}
 */
export function nodeVerdict({health, relay, live}) {
  const worst = health.problems.find(group => group.severity === health.severity);
  // A relay only passes on the live books of the node at the URL `relay`, so it has no recordings to report on.
  if (relay && !worst) {
    return {tone: 'idle', title: `Relaying to ${count(live?.clients ?? 0, 'client')}`, detail: `The books come from ${relay}`};
  }
  const detail = worst ? adviceOf(worst) : 'Nothing needs attention.';
  return {tone: severityTone(health.severity), title: heading(health.headline), detail};
}
