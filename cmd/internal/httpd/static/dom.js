// This module builds the page and formats values. Text only ever becomes a text node, because names come from the wire.
import nodeZone from './zone.js'; // The node writes this module.

// h describes an element. Its name may have classes, as in "p.note". The attribute "key" identifies it in a list.
export const h = (name, attrs, ...children) => ({name, attrs: attrs ?? {}, children});

// patch changes only those nodes below parent that differ, so that focus and selected text survive an update.
export function patch(parent, children) {
  const old = new Map([...parent.childNodes].map(node => [node.key, node])), seen = {};
  const nodes = children.flat(Infinity).filter(child => child || child === 0).map(child => {
    const id = `${child.name} ${child.attrs?.key}`, key = `${id} ${seen[id] = (seen[id] ?? 0) + 1}`;
    const node = old.get(key) ?? Object.assign(create(parent, child.name), {key});
    old.delete(key);
    if (child.name) update(node, child);
    else if (node.data !== String(child)) node.data = child;
    return node;
  });
  old.forEach(node => node.remove());
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
}

function create(parent, name) {
  if (!name) return document.createTextNode('');
  const tag = name.split('.')[0];
  return document.createElementNS(tag === 'svg' ? 'http://www.w3.org/2000/svg' : parent.namespaceURI, tag);
}

function update(node, {name, attrs, children}) {
  const before = node.attrs ?? {};
  node.attrs = {...attrs, key: null, class: [...name.split('.').slice(1), attrs.class].filter(Boolean).join(' ') || null};
  patch(node, children);
  for (const attr in {...before, ...node.attrs}) {
    const value = node.attrs[attr];
    if (value == before[attr]) continue;
    if (attr.startsWith('on') || attr === 'value') node[attr] = value;
    else if (value == null) node.removeAttribute(attr);
    else node.setAttribute(attr, value);
  }
}

// A tone is "good", "warn", "bad" or "idle". Words always go with it.
export const pill = (tone, text) => h('span.pill', {class: tone}, text);
export const sub = (...text) => h('span.sub', null, text);
export const note = (tone, ...text) => h('p.note', {class: tone}, text);
export const empty = text => h('p.empty', null, text);
export const button = (text, onclick, attrs) => h('button', {type: 'button', onclick, ...attrs}, text);
export const tiles = (...list) => h('dl.tiles', null, list);
export const tile = (label, value, detail, tone) =>
  h('div', {class: tone}, h('dt', null, label), h('dd.value', null, value), h('dd.sub', null, detail));
export const card = (title, tools, ...body) =>
  h('section.card', {key: title, 'aria-label': title}, h('header', null, h('h2', null, title), tools), body);

// hint explains how a chart is used. Its keys are hidden where there is no keyboard.
export const hint = (text, keys) =>
  h('p.hint', {id: 'keys'}, text, h('span.keys', null, ` With the focus on the chart: ${keys}`));

// table has the methods row and of. A title that begins with "#" marks a column of numbers.
export function table(...titles) {
  const columns = titles.map(title => ({label: title.replace('#', ''), class: title.startsWith('#') && 'number'}));
  return {
    row: (attrs, ...cells) =>
      h('tr', attrs, cells.map((cell, i) => h('td', {class: columns[i].class, 'data-label': columns[i].label}, cell))),
    of: (rows, attrs) => h('table', attrs,
      h('thead', null, h('tr', null, columns.map(c => h('th', {class: c.class, scope: 'col'}, c.label)))),
      h('tbody', null, rows)),
  };
}

const digits = new Intl.NumberFormat('en-US', {maximumFractionDigits: 0});
const rough = new Intl.NumberFormat('en-US', {maximumSignificantDigits: 3});
export const compact = new Intl.NumberFormat('en-US', {notation: 'compact', maximumSignificantDigits: 3}).format;
export const number = n => digits.format(typeof n === 'string' ? BigInt(n) : n);
export const count = (n, word) => `${number(n)} ${word}${Number(n) === 1 ? '' : 's'}`;
export const percent = share => `${rough.format(100 * share)}%`;
export const sum = (list, of) => list.reduce((total, item) => total + (of(item) ?? 0), 0);
export const clamp = (x, least, most) => Math.max(least, Math.min(most, x));
export const range = r => r.first_seq === r.last_seq ? r.first_seq : `${r.first_seq}..${r.last_seq}`;
export const sentence = text => text.charAt(0).toUpperCase() + text.slice(1).replace(/\.?$/, '. ');
const needsTake = s => s.take > 1 || /^(latest|yesterday|\d{4}-\d\d-\d\d)$/.test(s.session);
export const nameOf = (s, channel = s.channel) => `${channel}/${s.session}${needsTake(s) ? `@${s.take}` : ''}`;

function scaled(x, units) {
  const [size, unit] = units.findLast(([size]) => x >= size) ?? units[0];
  return `${rough.format(x / size)}\u00a0${unit}`;
}
export const bytes = n => scaled(n, [[1, 'B'], [1e3, 'kB'], [1e6, 'MB'], [1e9, 'GB'], [1e12, 'TB']]);

export function duration(seconds) {
  const s = Math.round(seconds), day = 86400;
  if (s >= 2 * day) return s < 730 * day ? count(s / day, 'day') : count(s / day / 365.25, 'year');
  if (s >= 3600) return `${Math.floor(s / 3600)}\u00a0h ${Math.floor(s / 60) % 60}\u00a0min`;
  if (s >= 60) return `${Math.floor(s / 60)}\u00a0min${s % 60 ? ` ${s % 60}\u00a0s` : ''}`;
  if (seconds < 0) return `−${duration(-seconds)}`;
  return seconds > 0 ? scaled(seconds, [[1e-9, 'ns'], [1e-6, 'µs'], [1e-3, 'ms'], [1, 's']]) : '0\u00a0s';
}

// delay keeps the microseconds of a long time, because a clock that counts TAI adds 37 s to each latency.
export const delay = seconds => Math.abs(seconds) < 1 ? duration(seconds) : `${seconds.toFixed(6)}\u00a0s`;

// Times are milliseconds since 1970 or RFC 3339 texts. Only a text is exact to the nanosecond.
const fractionOf = text => (text.match(/\.(\d+)/)?.[1] ?? '').padEnd(9, '0');
export const millis = time => typeof time === 'string' ? Date.parse(time) + fractionOf(time).slice(3) / 1e6 : time;
export const nanos = text => BigInt(Date.parse(text)) * 1000000n + BigInt(fractionOf(text).slice(3));

// iso keeps microseconds.
export function iso(time) {
  const micros = Math.round(millis(time) * 1000), rest = String(micros % 1000).padStart(3, '0');
  return new Date(Math.floor(micros / 1000)).toISOString().replace('Z', `${rest}Z`).replace(/\.?(000)+Z/, 'Z');
}

// Times are shown in the zone of the node, as its commands show them.
export const zone = nodeZone.name;
const ruleAt = time => nodeZone.offsets.findLast(o => 1000 * o.since <= millis(time)) ?? nodeZone.offsets[0];
export const offsetAt = time => 1000 * ruleAt(time).seconds;
export const zoneAt = time => ruleAt(time).name;
const local = time => new Date(new Date(time).getTime() + offsetAt(time)).toISOString();
export const date = time => local(time).slice(0, 10);
export const dateTime = time => time ? `${date(time)} ${clock(time)}` : '–';

// clock returns so many characters of HH:MM:SS.nnnnnnnnn.
export function clock(time, length = 8) {
  const text = typeof time === 'string' ? time : iso(time);
  return `${local(text).slice(11, 19)}.${fractionOf(text)}`.slice(0, length);
}
export const exact = time => clock(time, 18);
export const brief = time => exact(time).replace(/\.?(000)+$/, '');
