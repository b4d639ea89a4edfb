// This module writes the commands that the console offers. They are pasted into a shell, and names come from the wire.
import {h, button, card, empty, iso} from './dom.js';
import {archive} from './node.js';

// No example uses this group, so a pasted replay does not reach a running capture. It stays on the host.
const replayTarget = ['--group', '239.255.0.99:26499', '--interface', 'lo'];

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

export const offer = (name, code) => h('div.command', null, code, button('Copy', copy, {'aria-label': `Copy the ${name} command`}));

// periodCard offers the commands for what a timeline shows.
export function periodCard(data, zoom) {
  const title = `Export or replay this ${zoom ? 'period' : 'recording'}`;
  if (!data.messages.some(Boolean)) return card(title, null, empty('It has no stored message.'));
  const period = zoom ? ['--from-time', iso(zoom.from), '--to-time', iso(zoom.to)] : [];
  const hasHoles = data.missing.some(Boolean) || data.events.some(e => e.kind === 'pruned');
  const name = `${data.recording} ${zoom ? iso(zoom.from).replace(/[-:]/g, '') : ''}`;
  const file = `${name.match(/\w+/g)?.join('-') ?? 'recording'}.pcap`;
  const line = (verb, ...flags) => offer(verb, command(verb, data.recording, ...period, ...flags));
  return card(title, null,
    line('export', hasHoles && '--allow-holes', '-o', file), line('replay', ...replayTarget),
    h('p.hint', null, 'Run them on the host of this node. ', hasHoles && 'Both leave out the missing messages. ',
      'To replay to another host, change the group and the interface.'));
}
