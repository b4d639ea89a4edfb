// This module shows what an auditor relies on, in the view Archive. A statement is a signed list of the stored messages,
// and a timestamp authority may have stamped it. The audit log records the changes of the archive.
// Both are chains, in which each entry has the hash of the one before, so an edit breaks them.

import {command} from './commands.js';
import {card, empty, h, note, pill, sub, table, tile, tiles} from './dom.js';
import {count, number, range, sentence} from './format.js';
import {liveMaxAge, loader} from './node.js';
import {paged} from './pages.js';
import {dateTime} from './time.js';

/** @import * as api from '../api.d.ts' */
/** @import {Child, Tone} from './dom.js' */
/** @import {Loader} from './node.js' */

const maxShownBreaks = 3;
const entryTable = table('Time', 'Event', 'Recording', 'By', 'Reason');

/** @type {Loader<api.Audit>} */
const loadAudit = loader();

/**
 * Says how far the statements cover a recording.
 * @param {api.Recording} recording
 * @param {api.Statements} chain
 */
export function evidenceWord({evidence}, chain) {
  if (evidence) {
    const word = evidence.stamped ? 'stamped' : 'signed only';
    return evidence.unlisted > 0 ? `${word}, in part` : word;
  }
  // No statement was found for the recording. That proves nothing if the chain is broken, or was not read ("unchecked").
  if (chain.problem || chain.unchecked) return 'not known';
  return chain.statements > 0 ? 'not yet' : '–';
}

/**
 * @param {api.Recording} recording
 * @param {api.Statements} chain
 * @returns {Child}
 */
export function evidenceCell(recording, chain) {
  const word = evidenceWord(recording, chain);
  if (!recording.evidence) return word;
  const {statement, signed, stamped, unlisted} = recording.evidence;
  const toneIfUnbroken = stamped && unlisted === 0 ? 'good' : 'idle';
  return [
    pill(chain.problem ? 'bad' : toneIfUnbroken, word),
    sub(dateTime(stamped ?? signed)),
    sub(`statement ${statement}`),
    unlisted > 0 && sub(`${count(unlisted, 'message')} not listed`),
    chain.problem && sub('the chain is broken'),
  ];
}

/**
 * @param {string} label
 * @param {api.Time | undefined} time
 * @param {boolean} isOverdue
 */
function newestTile(label, time, isOverdue) {
  if (!time) return tile(label, '–', 'none');
  return isOverdue ? tile(label, dateTime(time), 'older than an auditor accepts', 'warn') : tile(label, dateTime(time));
}

/** @param {api.Statements} chain */
export function statementsCard({statements, signed, stamped, problem, unchecked, signed_overdue, stamped_overdue}) {
  if (unchecked) return card('Statements', null, empty(sentence(unchecked)));
  if (statements === 0 && !problem) {
    const text = ['The archive has no signed statement. ', h('code', null, 'moldtape evidence sign'), ' writes one.'];
    return card('Statements', null, h('p.empty', null, text));
  }
  const advice = [
    'Only the script of ',
    h('code', null, 'moldtape evidence export'),
    " checks the statements against an auditor's key and certificate.",
  ];
  return card(
    'Statements',
    problem ? pill('bad', 'chain broken') : pill('good', 'chain unbroken'),
    tiles(
      tile('Statements', number(statements)),
      newestTile('Last signed', signed, signed_overdue),
      newestTile('Last stamped', stamped, stamped_overdue),
    ),
    problem && note('bad', h('strong', null, problem), 'Run ', command('verify'), '.'),
    h('p.hint', null, advice),
  );
}

/**
 * A break that a repair has acknowledged stays in the log, but is no longer an alarm.
 * @type {(breaks: api.Audit['breaks']) => Tone}
 */
const toneOfBreaks = breaks => (breaks.every(b => b.acknowledged) ? 'warn' : 'bad');

export function auditCard() {
  const {data, error} = loadAudit('audit', liveMaxAge);
  if (!data) return card('Audit log', null, error ? note('bad', sentence(error)) : empty('The log is being read.'));
  const {entries, breaks, lines, checked} = data;
  const breakNotes = breaks.slice(0, maxShownBreaks).map(b => {
    const text = sentence(`line ${b.line} ${b.problem}`);
    return note(toneOfBreaks([b]), text, b.acknowledged && 'A repair has acknowledged this.');
  });
  const advice = [
    `These are the newest of ${count(lines, 'line')}, without the routine ones. `,
    checked && `The older lines were last checked at ${dateTime(checked)}. `,
    command('audit'),
    ' lists all entries. The chain cannot show that its last lines are missing.',
  ];
  return card(
    'Audit log',
    breaks.length > 0 ? pill(toneOfBreaks(breaks), 'chain broken') : pill('good', 'chain unbroken'),
    breakNotes,
    breaks.length > maxShownBreaks && note(toneOfBreaks(breaks), 'The chain has more breaks.'),
    entries.length > 0 ? paged('audit', entries, page => entryTable.of(page.map(entryRow))) : empty('There is no entry to show.'),
    h('p.hint', null, advice),
  );
}

/** @param {api.AuditEntry} entry */
function entryRow(entry) {
  return entryTable.row(
    null,
    dateTime(entry.time),
    [entry.event.replaceAll('_', ' '), entry.first_seq && sub(range(entry))],
    [entry.session ?? '–', entry.file && sub(entry.file)],
    entry.by ?? '–',
    entry.reason ?? '–',
  );
}
