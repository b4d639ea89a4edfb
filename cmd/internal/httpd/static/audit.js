// This module shows the signed statements and the audit log in the view Archive.
import {h, card, count, dateTime, empty, note, number, pill, range, sentence, sub, table, tile, tiles} from './dom.js';
import {loader} from './node.js';
import {command} from './commands.js';
import {paged} from './pages.js';

const maxBreaks = 3;
const entries = table('Time', 'Event', 'Recording', 'By', 'Reason');
const loadAudit = loader();

// stampOf returns the state of a recording in the statements, as a word for the filter and as a cell.
export function stampOf({evidence: e}, chain) {
  if (!e) {
    const word = chain.problem || chain.unchecked ? 'not known' : chain.statements ? 'not yet' : '–';
    return {stamp: word, stampCell: word};
  }
  const word = e.stamped ? 'stamped' : 'signed only', stamp = e.unlisted ? `${word}, in part` : word;
  const tone = chain.problem ? 'bad' : e.stamped && !e.unlisted ? 'good' : 'idle';
  return {stamp, stampCell: [pill(tone, stamp), sub(dateTime(e.stamped ?? e.signed)), sub(`statement ${e.statement}`),
    e.unlisted > 0 && sub(`${count(e.unlisted, 'message')} not listed`), chain.problem && sub('the chain is broken')]};
}

const newestTile = (label, time, isOverdue) =>
  tile(label, dateTime(time), time ? isOverdue && 'older than an auditor accepts' : 'none', time && isOverdue && 'warn');

export function statementsCard({statements, signed, stamped, problem, unchecked, signed_overdue, stamped_overdue}) {
  if (unchecked) return card('Statements', null, empty(sentence(unchecked)));
  if (!statements && !problem) {
    return card('Statements', null, h('p.empty', null, 'The archive has no signed statement. ',
      h('code', null, 'moldtape evidence sign'), ' writes one.'));
  }
  return card('Statements', problem ? pill('bad', 'chain broken') : pill('good', 'chain unbroken'),
    tiles(tile('Statements', number(statements)), newestTile('Last signed', signed, signed_overdue),
      newestTile('Last stamped', stamped, stamped_overdue)),
    problem && note('bad', h('strong', null, problem), 'Run ', command('verify'), '.'),
    h('p.hint', null, 'Only the script of ', h('code', null, 'moldtape evidence export'),
      ' checks the statements against an auditor\'s key and certificate.'));
}

export function auditCard() {
  const {data, error} = loadAudit('audit', 1900);
  if (!data) return card('Audit log', null, error ? note('bad', sentence(error)) : empty('The log is being read.'));
  const {breaks, lines, checked} = data, toneOf = list => list.every(b => b.acknowledged) ? 'warn' : 'bad';
  return card('Audit log', breaks.length ? pill(toneOf(breaks), 'chain broken') : pill('good', 'chain unbroken'),
    breaks.slice(0, maxBreaks).map(b => note(toneOf([b]), sentence(`line ${b.line} ${b.problem}`),
      b.acknowledged && 'A repair has acknowledged this.')),
    breaks.length > maxBreaks && note(toneOf(breaks), 'The chain has more breaks.'),
    data.entries.length ? paged('audit', data.entries, page => entries.of(page.map(entryRow)))
      : empty('There is no entry to show.'),
    h('p.hint', null, `These are the newest of ${count(lines, 'line')}, without the routine ones. `,
      checked && `The older lines were last checked at ${dateTime(checked)}. `,
      command('audit'), ' lists all entries. The chain cannot show that its last lines are missing.'));
}

const entryRow = e => entries.row({}, dateTime(e.time), [e.event.replaceAll('_', ' '), e.first_seq && sub(range(e))],
  [e.session ?? '–', e.file && sub(e.file)], e.by ?? '–', e.reason ?? '–');
