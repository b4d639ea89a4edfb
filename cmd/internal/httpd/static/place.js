// This module keeps the user's place in the fragment of the URL, as in #view=day&recording=itch%2FDAY1.
// So each view can be bookmarked or sent to a colleague, and the browser's Back button works.

/** @import {Attrs} from './dom.js' */

/**
 * The module of each view describes the parameters that it reads.
 * @typedef {'view' | 'recording' | 'channel' | 'from' | 'to' | 'until' | 'date'
 *   | 'at' | 'around' | 'symbol' | 'seq' | 'part' | 'line' | 'show'} Name
 * @typedef {Partial<Record<Name, string>>} Place
 */

/**
 * A target is a place to which a link leads. The link leaves out the values that are false, empty or 0.
 * @typedef {string | number | false | null | undefined} Value
 * @typedef {Partial<Record<Name, Value>>} Target
 */

/** @type {() => Place} */
export const place = () => Object.fromEntries(new URLSearchParams(location.hash.slice(1)));

/** @param {Record<string, Value>} parameters */
export function queryOf(parameters) {
  const query = new URLSearchParams();
  for (const [name, value] of Object.entries(parameters)) {
    if (value) query.append(name, String(value));
  }
  return query.toString();
}

/** @type {(target: Target) => string} */
export const href = target => `#${queryOf(target)}`;

/** @type {string | null} the fragment whose element has been scrolled into view */
let revealed = null;

/** A view gives the class "target" to the element that the URL names. This scrolls to it once, as soon as it is drawn. */
export function revealTarget() {
  const element = document.querySelector('.target');
  if (location.hash === revealed) return;
  revealed = element ? location.hash : null;
  element?.scrollIntoView({block: 'nearest'});
}

/** @param {Target} target */
export function go(target) {
  location.hash = href(target);
}

/**
 * Is like go, but adds no entry to the browser's history.
 * @param {Target} target
 */
export function replace(target) {
  location.replace(href(target));
}

/**
 * Returns the attributes of a row that is a link as a whole.
 * @param {Target} target
 * @returns {Attrs}
 */
export function leadsTo(target) {
  const onclick = () => {
    const isCopying = !getSelection()?.isCollapsed; // Selecting text in the row ends with a click too.
    if (isCopying) return;
    go(target);
    scrollTo(0, 0);
    revealed = null; // The user may follow the same link again.
    dispatchEvent(new Event('redraw'));
  };
  return {class: 'action', onclick};
}
