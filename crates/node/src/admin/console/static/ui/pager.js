// Pages through a listing with the API's cursors.

import { list } from '../lib/api.js';
import { h } from '../lib/dom.js';
import { button } from './parts.js';

/** @import { Query } from '../lib/api.js' */

export const PAGE_ROWS = 25;

/**
 * The buttons below a list, or nothing if it has only one page.
 * @param {string} position
 * @param {(() => void) | false} previous
 * @param {(() => void) | false} next
 * @param {string[]} [names]
 */
export function pageButtons(position, previous, next, names = ['Previous', 'Next']) {
  // A disabled button would lose the focus, so these are only marked as disabled.
  const buttons = [previous, next].map((go, index) =>
    button(names[index], () => go && go(), { class: 'small', 'aria-disabled': String(!go) }));
  return (previous || next) && h('footer.pager', {}, h('span.muted', {}, position), h('div.actions', {}, buttons));
}

/** Remembers which page of one listing is shown. */
export class Pager {
  /**
   * The cursors of the pages after the first, up to the current one.
   * @type {(string | number)[]}
   */
  #cursors = [];
  #refresh;

  /** @param {() => void} refresh */
  constructor(refresh) {
    this.#refresh = refresh;
  }

  /** Returns to the first page, as a new filter requires. */
  restart() {
    this.#show([]);
  }

  /** @param {(string | number)[]} cursors */
  #show(cursors) {
    this.#cursors = cursors;
    this.#refresh();
  }

  /**
   * Reads the current page.
   * @param {string} resource
   * @param {string} field
   * @param {Query} [query]
   */
  async load(resource, field, query = {}) {
    const cursors = this.#cursors;
    const { rows, next, total } = await list(resource, field, { ...query, after: cursors.at(-1) }, PAGE_ROWS);
    const buttons = pageButtons(
      `Page ${cursors.length + 1}`,
      cursors.length > 0 && (() => this.#show(cursors.slice(0, -1))),
      next !== null && (() => this.#show([...cursors, next])),
    );
    return { rows, buttons, total };
  }
}
