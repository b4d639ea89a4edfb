// This module writes the commands that the console offers. They are pasted into a shell, and names come from the wire.
import {h, button, card, empty} from './dom.js';
import {archive} from './node.js';

const quoted = word => /^[\w%+,./:@-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`;

// command returns a command for the archive of the node. The recording is optional.
export function command(verb, recording, ...more) {
  const flags = ['--archive', archive().data?.archive ?? 'DIR', ...more];
  const words = recording?.startsWith('-') ? [...flags, '--', recording] : [recording, ...flags];
  return h('code', null, `moldtape ${verb} ${words.filter(Boolean).map(quoted).join(' ')}`);
}

// A page without TLS has no navigator.clipboard.
function copy({target}) {
  getSelection().selectAllChildren(target.previousSibling);
  document.execCommand('copy');
}

export const offer = (verb, line) =>
  h('div.command', null, h('code', null, line), button('Copy', copy, {'aria-label': `Copy the ${verb} command`}));

// commandsCard offers the two commands that the node has written for a period or a recording.
export function commandsCard(what, commands, hasHoles) {
  const title = `Export or replay this ${what}`;
  if (!commands?.pcap) return card(title, null, empty('It has no stored message.'));
  return card(title, null, offer('export', commands.pcap), offer('replay', commands.replay),
    h('p.hint', null, 'Run them on the host of this node. ', hasHoles && 'Both leave out the missing messages. ',
      'To replay to another host, change the group and the interface.'));
}
