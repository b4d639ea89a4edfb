// This module divides long lists into pages, so that no list makes a view long.
import {h, button, number} from './dom.js';
import {redraw} from './node.js';

const positions = new Map(); // the index of the page that is shown, by the name of the list

// On a narrow screen, the style sheet makes each row a block of several lines.
const rowsPerPage = () => innerWidth > 900 ? 10 : 5;

// paged draws one page of a list, and the buttons for the others. Under a new name, a list begins at its first page.
export function paged(name, list, draw, size = rowsPerPage()) {
  if (list.length <= size) return draw(list);
  const lastPage = size * Math.floor((list.length - 1) / size);
  const first = Math.min(size * (positions.get(name) ?? 0), lastPage);
  const shown = list.slice(first, first + size);
  const turn = (text, to) => button(text, () => {
    positions.set(name, to / size);
    redraw();
  }, {disabled: to < 0 || to > lastPage ? '' : null});
  return [draw(shown), h('div.pages', null,
    h('span.sub', null, `${number(first + 1)}–${number(first + shown.length)} of ${number(list.length)}`),
    turn('Previous', first - size), turn('Next', first + size))];
}
