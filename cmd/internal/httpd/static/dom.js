// This module builds the page. A view describes its elements with h, and patch makes the document equal that description.
// Text only ever becomes a text node, and never HTML, because names come from the wire.

import {place} from './place.js';

/**
 * @typedef {object} Tag describes an element.
 * @property {string} name may have classes, as in "p.note".
 * @property {Attrs} attrs
 * @property {Child[]} children
 */

/**
 * A child that is false, null or empty is left out, so `condition && h(…)` works. Lists are flattened.
 * A number is no child: format it first.
 * @typedef {Tag | string | false | null | undefined | Child[]} Child
 */

/**
 * @typedef {Event & {target: HTMLInputElement | HTMLSelectElement}} FieldEvent
 * @typedef {PointerEvent & {currentTarget: Element}} PointEvent
 */

/**
 * @typedef {object} KnownAttrs
 * @property {string | boolean} [key] identifies an element among its siblings of the same name.
 * @property {string | false} [class]
 * @property {(event: MouseEvent & {target: Element}) => void} [onclick]
 * @property {(event: FieldEvent) => void} [onchange]
 * @property {(event: FieldEvent) => void} [oninput]
 * @property {(event: KeyboardEvent) => void} [onkeydown]
 * @property {(event: SubmitEvent & {target: HTMLFormElement}) => void} [onsubmit]
 */

/**
 * An attribute that is null or undefined is removed.
 * @typedef {KnownAttrs & Record<string, unknown>} Attrs
 */

/**
 * A tone is a colour of the style sheet. Words always go with it, so that nobody needs to see colours.
 * @typedef {'good' | 'warn' | 'bad' | 'idle' | 'info' | 'late'} Tone
 */

/** @type {(name: string, attrs?: Attrs | null, ...children: Child[]) => Tag} */
export const h = (name, attrs, ...children) => ({name, attrs: attrs ?? {}, children});

/** @type {WeakMap<Node, string>} the name, key and position by which patch recognises each node that it has created */
const identities = new WeakMap();

/** @type {WeakMap<Element, Record<string, unknown>>} the attributes that patch has set last */
const appliedAttrs = new WeakMap();

/**
 * Changes only those nodes below parent that differ, so that focus and selected text survive an update.
 * @param {Element} parent
 * @param {Child[]} children
 */
export function patch(parent, children) {
  const unused = new Map([...parent.childNodes].map(node => [identities.get(node), node]));
  /** @type {Map<string, number>} */
  const seen = new Map();
  const nodes = flatten(children).map(child => {
    // Siblings with the same name and key are matched in their order.
    const kind = typeof child === 'string' ? '#text' : `${child.name} ${child.attrs.key}`;
    const position = seen.get(kind) ?? 0;
    seen.set(kind, position + 1);
    const identity = `${kind} ${position}`;

    const node = unused.get(identity) ?? create(parent, child);
    unused.delete(identity);
    identities.set(node, identity);
    update(node, child);
    return node;
  });
  for (const node of unused.values()) node.remove();

  // Put the nodes in order. One that is already in its place is not moved, because a move would take its focus.
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
}

/**
 * @param {Child} child
 * @returns {(Tag | string)[]}
 */
function flatten(child) {
  if (Array.isArray(child)) return child.flatMap(flatten);
  return child ? [child] : [];
}

/**
 * @param {Element} parent
 * @param {Tag | string} child
 * @returns {ChildNode}
 */
function create(parent, child) {
  if (typeof child === 'string') return document.createTextNode('');
  const [tag] = child.name.split('.');
  const namespace = tag === 'svg' ? 'http://www.w3.org/2000/svg' : parent.namespaceURI;
  return document.createElementNS(namespace, tag);
}

/**
 * @param {ChildNode} node was created for a child of the same name.
 * @param {Tag | string} child
 */
function update(node, child) {
  if (typeof child === 'string') {
    if (node.nodeValue !== child) node.nodeValue = child;
    return;
  }
  const element = /** @type {Element} */ (node);
  const classes = [...child.name.split('.').slice(1), child.attrs.class].filter(Boolean);
  patch(element, child.children); // A select needs its options before it gets its value.
  applyAttrs(element, {...child.attrs, key: null, class: classes.join(' ') || null});
}

/**
 * Compares with the last description, and not with the element, so that an update keeps what the user has typed.
 * @param {Element} element
 * @param {Record<string, unknown>} attrs
 */
function applyAttrs(element, attrs) {
  const before = appliedAttrs.get(element) ?? {};
  appliedAttrs.set(element, attrs);
  for (const name of Object.keys({...before, ...attrs})) {
    const value = attrs[name] ?? null;
    if (value === (before[name] ?? null)) continue;
    const isProperty = name.startsWith('on') || name === 'value' || name === 'style'; // The page's policy forbids the attribute style.
    if (isProperty) Reflect.set(element, name, value);
    else if (value === null) element.removeAttribute(name);
    else element.setAttribute(name, String(value));
  }
}

// These are the building blocks of the views. A pill is a coloured label, sub is faint secondary text, a note is a
// coloured paragraph, a tile shows one figure, and a card is a box with a title and its tools.

/** @type {(tone: Tone, text: string) => Tag} */
export const pill = (tone, text) => h('span.pill', {class: tone}, text);

/** @type {(...text: Child[]) => Tag} */
export const sub = (...text) => h('span.sub', null, text);

/** @type {(tone: Tone, ...text: Child[]) => Tag} */
export const note = (tone, ...text) => h('p.note', {class: tone}, text);

/** @type {(text: string) => Tag} */
export const empty = text => h('p.empty', null, text);

/** @type {(text: string, onclick: KnownAttrs['onclick'], attrs?: Attrs) => Tag} */
export const button = (text, onclick, attrs) => h('button', {type: 'button', onclick, ...attrs}, text);

/** @type {(label: string, ...list: Child[]) => Tag} */
export const buttons = (label, ...list) => h('div.buttons', {role: 'group', 'aria-label': label}, list);

/** @type {(...list: Child[]) => Tag} */
export const tiles = (...list) => h('dl.tiles', null, list);

/** @type {(label: string, value: string, detail?: Child, tone?: Tone | false) => Tag} */
export const tile = (label, value, detail, tone) =>
  h('div', {class: tone}, h('dt', null, label), h('dd.value', null, value), h('dd.sub', null, detail));

/**
 * A link leads to a card by naming its title as "show".
 * @type {(title: string, tools: Child, ...body: Child[]) => Tag}
 */
export function card(title, tools, ...body) {
  const attrs = {key: title, 'aria-label': title, class: place().show === title && 'target'};
  return h('section.card', attrs, h('header', null, h('h2', null, title), tools), body);
}

/**
 * Explains how a chart is used. The style sheet hides the keys where there is no keyboard.
 * @type {(text: string, shortcuts: string) => Tag}
 */
export const hint = (text, shortcuts) =>
  h('p.hint', {id: 'keys'}, text, h('span.keys', null, ` With the focus on the chart: ${shortcuts}`));

/**
 * Returns the functions that describe a row and a whole table with these columns.
 * @param {string[]} titles A title that begins with "#" marks a column of numbers.
 */
export function table(...titles) {
  const labels = titles.map(title => title.replace('#', ''));
  const classes = titles.map(title => title.startsWith('#') && 'number');
  const headings = labels.map((label, i) => h('th', {class: classes[i], scope: 'col'}, label));
  /** @type {(content: Child, column: number) => Tag} */
  const cell = (content, column) => h('td', {class: classes[column], 'data-label': labels[column]}, content);
  return {
    /** @type {(attrs: Attrs | null, ...cells: Child[]) => Tag} */
    row: (attrs, ...cells) => h('tr', attrs, cells.map(cell)),
    /** @type {(rows: Child, attrs?: Attrs) => Tag} */
    of: (rows, attrs) => h('table', attrs, h('thead', null, h('tr', null, headings)), h('tbody', null, rows)),
  };
}

/**
 * Returns a key handler that leaves the shortcuts of the browser alone.
 * @param {Partial<Record<string, (event: KeyboardEvent) => void>>} actions by the name of the key
 * @returns {(event: KeyboardEvent) => void}
 */
export function keys(actions) {
  return event => {
    const action = actions[event.key];
    const hasModifier = event.ctrlKey || event.metaKey || event.altKey;
    if (!action || hasModifier) return;
    event.preventDefault();
    action(event);
  };
}

/** Reports whether the style sheet makes each row of a table a block of several lines. */
export const isNarrowScreen = () => innerWidth <= 900;

/** Returns the width of the views in pixels, or 0 before the page is first drawn. */
export const mainWidth = () => document.querySelector('main')?.clientWidth ?? 0;
