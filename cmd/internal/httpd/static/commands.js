// This module shows the commands that the console offers. Users paste them into a shell,
// and the names in them come from the wire, so each unusual word is quoted.

import {button, card, empty, h} from './dom.js';
import {node} from './node.js';
import {loadArchive} from './recordings.js';

/** @import * as api from '../api.d.ts' */

const hasFiles = () => node.status?.role === 'retransmit' && Boolean(node.status.console?.files);

/** @param {string} word */
function quoted(word) {
  const isHarmless = /^[\w%+,./:@-]+$/.test(word);
  return isHarmless ? word : `'${word.replaceAll("'", "'\\''")}'`;
}

/**
 * Writes a command for the archive of the node.
 * @param {string} verb
 * @param {string} recording is empty for a command about the whole archive.
 * @param {string[]} moreFlags
 */
export function command(verb, recording = '', ...moreFlags) {
  const flags = ['--archive', loadArchive().data?.archive ?? 'DIR', ...moreFlags];
  const looksLikeFlag = recording.startsWith('-');
  const words = looksLikeFlag ? [...flags, '--', recording] : [recording, ...flags];
  return h('code', null, `moldtape ${verb} ${words.filter(Boolean).map(quoted).join(' ')}`);
}

/**
 * Copies the command that stands before the clicked button. It uses execCommand, because a page without TLS
 * has no navigator.clipboard.
 * @param {{target: Element}} click
 */
function copy({target}) {
  if (!target.previousSibling) return;
  getSelection()?.selectAllChildren(target.previousSibling);
  document.execCommand('copy');
}

/**
 * Shows a command line that the node has written, with a button that copies it.
 * @param {string} verb
 * @param {string} line
 */
export function offer(verb, line) {
  return h('div.command', null, h('code', null, line), button('Copy', copy, {'aria-label': `Copy the ${verb} command`}));
}

/**
 * @param {'period' | 'recording'} what
 * @param {api.Commands | null} commands is null or empty if there is nothing to export.
 * @param {boolean} hasHoles whether it lacks messages
 */
export function commandsCard(what, commands, hasHoles) {
  const title = `Export or replay this ${what}`;
  if (!commands?.pcap) return card(title, null, empty('It has no stored message.'));
  const advice = [
    'Run them on the host of this node. ',
    hasFiles() && 'They work only while this console runs, because its archive is temporary. ',
    hasHoles && 'Both skip the holes. ',
    'To replay to another host, change the group and the interface.',
  ];
  return card(title, null, offer('export', commands.pcap), offer('replay', commands.replay), h('p.hint', null, advice));
}
