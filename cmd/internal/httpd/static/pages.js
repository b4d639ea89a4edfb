// This module divides long lists into pages, so that no list makes a view long.

import {button, h, isNarrowScreen, sub} from './dom.js';
import {number} from './format.js';
import {redraw} from './node.js';

/** @import {Child} from './dom.js' */

/** @type {Map<string, number>} the index of the page that is shown, by the name of the list */
const shownPages = new Map();

/**
 * Draws one page of a list, and the buttons for the others.
 * @template T
 * @param {string} name Under a new name, a list begins at its first page.
 * @param {T[]} list
 * @param {(page: T[]) => Child} draw
 * @returns {Child}
 */
export function paged(name, list, draw, size = isNarrowScreen() ? 5 : 10) {
  if (list.length <= size) return draw(list);
  const lastPage = Math.floor((list.length - 1) / size);
  const page = Math.min(shownPages.get(name) ?? 0, lastPage); // The list may have shrunk.
  const first = page * size;
  const shown = list.slice(first, first + size);

  /** @type {(text: string, to: number) => Child} */
  const turnButton = (text, to) => {
    const turn = () => {
      shownPages.set(name, to);
      redraw();
    };
    const exists = to >= 0 && to <= lastPage;
    return button(text, turn, {disabled: exists ? null : ''}); // null removes the attribute, and '' sets it.
  };
  const position = sub(`${number(first + 1)}–${number(first + shown.length)} of ${number(list.length)}`);
  return [draw(shown), h('div.pages', null, position, turnButton('Previous', page - 1), turnButton('Next', page + 1))];
}
