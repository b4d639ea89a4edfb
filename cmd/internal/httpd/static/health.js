// This module gives words and colours to the node's report on its health, and knows where each problem is shown.
// It finds no problems of its own, so that the console and `moldtape status` never disagree.

import {h} from './dom.js';
import {count, number, sentence, sum} from './format.js';
import {loadArchive} from './recordings.js';

/** @import * as api from '../api.d.ts' */
/** @import {Child, Tone} from './dom.js' */
/** @import {Target} from './place.js' */

/** @typedef {{text: string, to: Target}} Link */

/**
 * A Verdict is the banner at the top of each view, which judges the node as a whole.
 * @typedef {{tone: Tone, title: string, detail: Child, sign?: string | false, link?: Link}} Verdict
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
 * Shows the parts of a text that are in backticks as code.
 * @type {(text: string) => Child}
 */
export const withCode = text => text.split('`').map((part, i) => (i % 2 === 1 ? h('code', null, part) : part));

/** @type {(group: api.ProblemGroup) => Child} */
export const adviceOf = group => withCode(sentence(group.advice));

/** @type {Partial<Record<string, string>>} the card of the view Archive that shows a problem, by its kind */
const archiveCards = {disk_low: 'Disk', limits_wait: 'Disk', retention: 'Disk', statements: 'Statements'};

/** @type {Partial<Record<string, string>>} what the timeline of a recording shows of a problem, by its kind */
const timelinePlaces = {messages_lost: 'hole', damaged: 'damage', in_doubt: 'doubt'};

/**
 * Returns a link to the most exact place that a problem names, if it names one.
 * @param {api.Problem} problem
 * @returns {Link | undefined}
 */
export function linkTo({kind, channel, line, recording, date}) {
  if (recording) {
    const show = timelinePlaces[kind];
    return {text: `Show the ${show ?? 'timeline'}`, to: {view: 'day', recording, show}};
  }
  if (date) return {text: 'Show the day', to: {view: 'archive', until: date, date, channel}};
  if (channel) return {text: line ? `Show line ${line}` : 'Show the channel', to: {view: 'now', channel, line}};
  const show = archiveCards[kind];
  return show ? {text: `Show the ${show.toLowerCase()}`, to: {view: 'archive', show}} : undefined;
}

/**
 * Leads to the place of a single case. Otherwise it leads to the entry in the list of problems, which has a link for each case.
 * @param {api.ProblemGroup} group
 * @returns {Verdict}
 */
function problemVerdict(group) {
  const {cases} = group;
  const isSingle = cases.length === 1;
  const entry = {text: isSingle ? 'Show the problem' : `Show all ${number(cases.length)}`, to: {view: 'now', show: group.title}};
  const link = (isSingle && linkTo(cases[0])) || entry;
  return {tone: severityTone(group.severity), title: heading(group.headline), detail: adviceOf(group), link};
}

/**
 * Sums up an archive of which the node reports no problem. The node watches only the recent recordings, so an
 * older one may still be flawed. The archive's list has read no message, and so the words promise no more than it knows.
 * @returns {Verdict}
 */
function archiveVerdict() {
  const {data, error} = loadArchive();
  if (error) return {tone: 'bad', title: 'The recordings cannot be listed', detail: sentence(error)};
  if (!data) return {tone: 'idle', title: 'The recordings are loading', detail: null};
  const {verdicts, newest} = data.tally;
  const total = sum(Object.values(verdicts), n => n);
  if (total === 0) return {tone: 'idle', title: 'The archive has no recording yet', detail: data.archive};

  const counts = Object.entries(verdicts).map(([verdict, n]) => `${number(n)} ${verdict}`);
  const detail = withCode(
    `${data.archive} has ${counts.join(', ')}. Only \`moldtape verify DATE\` proves that a day is complete.`,
  );
  const flaw = ['incomplete', 'unverified'].find(verdict => verdicts[verdict]);
  if (!flaw) {
    const link = {text: 'Show the days', to: {view: 'archive'}};
    return {tone: 'good', title: `No known fault in ${count(total, 'recording')}`, detail, link};
  }
  const title = `${number(verdicts[flaw])} of ${count(total, 'recording')} ${verdicts[flaw] > 1 ? 'are' : 'is'} ${flaw}`;
  const to = {view: 'day', recording: newest[flaw], show: flaw === 'incomplete' ? 'hole' : 'doubt'};
  return {tone: verdictTone(flaw), title, detail, link: {text: 'Show the newest one', to}};
}

/**
 * @param {api.NodeStatus} status
 * @returns {Verdict}
 */
export function nodeVerdict({health, relay, live, console: subject}) {
  const worst = health.problems.find(group => group.severity === health.severity);
  if (worst) return problemVerdict(worst);
  if (subject) return archiveVerdict();
  // A relay only passes on the live books of the node at the URL `relay`, so it has no recordings to report on.
  if (relay) {
    return {tone: 'idle', title: `Relaying to ${count(live?.clients ?? 0, 'client')}`, detail: `The books come from ${relay}`};
  }
  return {tone: severityTone(health.severity), title: heading(health.headline), detail: 'Nothing needs attention.'};
}
