// This module draws the frame of the console: the views of the role, and one verdict.
import {h, patch, dateTime, note, sentence, zone} from './dom.js';
import {node, connect, href, place} from './node.js';
import {verdict} from './health.js';
import {nowView} from './now.js';
import {dayView} from './day.js';
import {momentView} from './moment.js';
import {archiveView} from './archive.js';
import {bookView} from './book.js';
import {unfollow} from './live.js';
import {replayView, replayVerdict} from './replay.js';

function overall() {
  const {status, live, problem} = node, age = status && `The numbers below are from ${dateTime(node.received)}. `;
  if (problem) return ['bad', 'No current status', [sentence(problem), age, 'The page keeps trying.']];
  if (!live) return ['idle', 'Connecting', age];
  return status.role === 'replay' ? replayVerdict(status) : verdict(status);
}

// A server that answers no requests is only a console.
const roleOf = ({role, requests, streams, relay}) => role === 'retransmit' && !(requests || streams || relay) ? 'console' : role;

function viewsOf(status) {
  const now = ['now', 'Now', nowView], day = ['day', 'Day', dayView], book = ['book', 'Book', bookView];
  const archive = ['archive', 'Archive', archiveView], moment = ['moment', 'Moment', momentView];
  if (status.role === 'replay') return [['replay', 'Replay', replayView], day, archive];
  if (status.relay) return [book, now];
  return status.live ? [now, day, moment, book, archive] : [now, day, moment, archive];
}

function draw() {
  const {status, live} = node, here = place(), focused = document.activeElement, [tone, title, detail] = overall();
  const views = status ? viewsOf(status) : [];
  const [shown, , view] = views.find(([name]) => name === here.view) ?? views[0] ?? [];
  if (shown !== 'book') unfollow();
  const tab = ([name, text]) =>
    h('a', {href: href({view: name, recording: here.recording}), 'aria-current': name === shown ? 'page' : null}, text);
  document.title = document.hidden ? 'moldtape' : `${title} · moldtape`;
  patch(document.body, [
    h('header.top', null,
      h('span.brand', null, 'moldtape', h('span.role', null, status && roleOf(status))),
      h('nav', {'aria-label': 'Views'}, views.map(tab)),
      h('span.link', {class: live ? 'good' : tone}, live ? location.host : 'not connected')),
    h('section.verdict', {class: tone},
      h('span.sign', {'aria-hidden': true}, {good: '✓', idle: '–'}[tone] ?? '!'),
      h('div', null, h('h1', {'aria-live': 'polite'}, title), h('p', null, detail))),
    h('main', {class: !live && 'stale'}, status && h('div.view', {key: shown}, view(status, here))),
    h('footer', null, `Times are in ${zone}, the time zone of this node. `,
      status?.started && `This node runs moldtape ${status.version.split(' ')[0]} since ${dateTime(status.started)}.`),
  ]);
  if (document.activeElement !== focused) focused?.focus({preventScroll: true}); // A row loses the focus when it moves.
}

for (const event of ['redraw', 'hashchange', 'resize']) addEventListener(event, draw);
// After a fault in a view, old numbers must not stay on the page.
addEventListener('error', e => patch(document.body, [note('bad', `The page has failed: ${e.message}. See /status.`)]));
document.addEventListener('visibilitychange', connect);
connect();
draw();
