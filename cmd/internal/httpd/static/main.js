// This is the entry of the console. It draws what all views share: the tabs, one verdict on the node, and the footer.
// After each event, it describes the whole page again from the node's status and the URL, and patch applies the difference.

import {archiveView} from './archive.js';
import {bookView} from './book.js';
import {dayView} from './day.js';
import {h, note, patch} from './dom.js';
import {filesVerdict, filesView, withRecording} from './files.js';
import {sentence} from './format.js';
import {nodeVerdict} from './health.js';
import {unfollow} from './live.js';
import {momentView} from './moment.js';
import {connect, node} from './node.js';
import {nowView} from './now.js';
import {href, leadsTo, place, revealTarget} from './place.js';
import {replayVerdict, replayView} from './replay.js';
import {dateTime, zone} from './time.js';

/** @import * as api from '../api.d.ts' */
/** @import {Child, Tone} from './dom.js' */
/** @import {Verdict} from './health.js' */
/** @import {Place} from './place.js' */

/** @typedef {{name: string, title: string, draw: (here: Place) => Child}} View */

/** @type {Partial<Record<Tone, string>>} */
const signs = {good: '✓', idle: '–'};

/** @returns {Verdict} */
function currentVerdict() {
  const {status, isCurrent, problem} = node;
  const age = status && `The numbers below are from ${dateTime(node.received)}. `;
  if (problem) return {tone: 'bad', title: 'No current status', detail: [sentence(problem), age, 'The page keeps trying.']};
  if (!isCurrent || !status) return {tone: 'idle', title: 'Connecting', detail: age};
  if (status.role === 'replay') return replayVerdict(status);
  return status.console?.files ? filesVerdict(status.console) : nodeVerdict(status);
}

/** @type {(status: api.Status) => string} `moldtape console` reports the role retransmit. */
const roleOf = status => (status.role === 'retransmit' && status.console ? 'console' : status.role);

/**
 * Returns the views that a node offers. The first one is the default.
 * @param {api.Status} status
 * @returns {View[]}
 */
function viewsOf(status) {
  /** @type {View} */
  const day = {name: 'day', title: 'Day', draw: here => dayView(status, here)};
  const archive = {name: 'archive', title: 'Archive', draw: archiveView};
  if (status.role === 'replay') return [{name: 'replay', title: 'Replay', draw: here => replayView(status, here)}, day, archive];

  /** @type {View} */
  const now = {name: 'now', title: 'Now', draw: here => nowView(status, here)};
  /** @type {View} */
  const book = {name: 'book', title: 'Book', draw: here => bookView(status, here)};
  const moment = {name: 'moment', title: 'Moment', draw: momentView};
  if (status.relay) return [book, now]; // A relay only passes on live books, and has no archive.
  if (status.role === 'retransmit' && status.console?.files) {
    // The archive of files is temporary, so its days, its disk and its audit log say nothing.
    const title = status.console.files.length > 1 ? 'Files' : 'File';
    return [
      {name: 'day', title, draw: here => filesView(status, here)},
      {...moment, draw: here => momentView(withRecording(here))},
      book,
    ];
  }
  const hasBooks = Boolean(status.live);
  return hasBooks ? [now, day, moment, book, archive] : [now, day, moment, archive];
}

/** @param {Verdict} verdict */
function verdictBanner({tone, title, detail, sign, link}) {
  const symbol = h('span.sign', {'aria-hidden': true}, sign || (signs[tone] ?? '!'));
  const words = h('div', null, h('h1', {'aria-live': 'polite'}, title), h('p', null, detail));
  const action = link && h('a.button', {href: href(link.to)}, link.text);
  return h('section.verdict', {...(link && leadsTo(link.to)), class: tone}, symbol, words, action);
}

/** @param {api.Status | null} status */
function footer(status) {
  const hasVersion = status && status.role !== 'replay';
  const version = hasVersion && `This node runs moldtape ${status.version.split(' ')[0]} since ${dateTime(status.started)}.`;
  return h('footer', null, `Times are in ${zone}, the time zone of this node. `, version);
}

function drawPage() {
  const {status, isCurrent} = node;
  const here = place();
  const focused = /** @type {HTMLElement | null} */ (document.activeElement);
  const verdict = currentVerdict();
  const views = status ? viewsOf(status) : [];
  const shown = views.find(view => view.name === here.view) ?? views.at(0);
  if (shown?.name !== 'book') unfollow(); // This closes the WebSocket of the live book.

  const tabs = views.map(view => {
    const link = href({view: view.name, recording: here.recording});
    return h('a', {href: link, 'aria-current': view === shown ? 'page' : null}, view.title);
  });
  const brand = h('span.brand', null, 'moldtape', h('span.role', null, status && roleOf(status)));
  const connection = h('span.link', {class: isCurrent ? 'good' : verdict.tone}, isCurrent ? location.host : 'not connected');
  document.title = document.hidden ? 'moldtape' : `${verdict.title} · moldtape`;
  patch(document.body, [
    h('header.top', null, brand, h('nav', {'aria-label': 'Views'}, tabs), connection),
    verdictBanner(verdict),
    h('main', {class: !isCurrent && 'stale'}, shown && h('div.view', {key: shown.name}, shown.draw(here))),
    footer(status),
  ]);
  if (document.activeElement !== focused) focused?.focus({preventScroll: true}); // A row loses the focus when it moves.
  revealTarget();
}

for (const event of ['redraw', 'hashchange', 'resize']) addEventListener(event, drawPage);
// After a fault in a view, old numbers must not stay on the page.
addEventListener('error', event => patch(document.body, [note('bad', `The page has failed: ${event.message}. See /status.`)]));
document.addEventListener('visibilitychange', connect);
connect();
drawPage();
