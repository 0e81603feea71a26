// A table that sorts, filters and shows one page, so that its cost does not grow with its rows.

import { count } from '../model/format.js';
import { compare, worstFirst } from '../model/health.js';
import { rememberFilter } from '../route.js';
import { h } from './dom.js';
import { notice } from './parts.js';

const PAGE_SIZE = 100;
let tables = 0;

/**
 * A column has a `title` and a `value(row)`, by which it sorts and filters, or a `cell(row)`, or both.
 * Its `style` may have: name, number, text (wraps), minor (left out on narrow screens).
 */
export class Table {
  #sorted = null;
  #descending = false;
  #page = 0;
  #filter = '';
  /** So that the next view does not inherit the text of the filter's field. */
  #key = `table ${++tables}`;

  /** Options: label, empty, filtered, pageSize, order. */
  constructor(scope, options) {
    this.scope = scope;
    this.options = { pageSize: PAGE_SIZE, order: worstFirst, ...options };
    if (options.filtered) this.#filter = scope.route.filter;
  }

  draw(allColumns, allRows) {
    const { label, empty, filtered, pageSize } = this.options;
    const columns = allColumns.filter(Boolean);
    const rows = this.#select(columns, allRows);
    const pages = Math.max(1, Math.ceil(rows.length / pageSize));
    this.#page = Math.min(this.#page, pages - 1);
    const shown = rows.slice(this.#page * pageSize, (this.#page + 1) * pageSize);
    const cell = (row, { style, cell, value }) => h('td', { class: style }, (cell ?? value)(row));
    const table = h(
      'div',
      { class: 'card scrolls' },
      h(
        'table',
        { 'aria-label': label },
        h(
          'thead',
          {},
          h(
            'tr',
            {},
            columns.map((column) => this.#header(column)),
          ),
        ),
        h(
          'tbody',
          {},
          shown.map((row) =>
            h(
              'tr',
              { 'data-key': row.key },
              columns.map((column) => cell(row, column)),
            ),
          ),
        ),
      ),
    );
    const pager = this.#pager(rows.length, shown.length, pages);
    return h(
      'div',
      { class: 'table', 'data-key': this.#key },
      filtered && h('div', { class: 'toolbar' }, this.#filterField(), pager),
      shown.length > 0 ? table : notice(allRows.length > 0 ? 'Nothing matches the filter.' : empty),
      !filtered && pages > 1 && h('div', { class: 'toolbar' }, pager),
    );
  }

  #select(columns, rows) {
    const words = this.#filter.toLowerCase().split(/\s+/).filter(Boolean);
    const matches = (row) => {
      const text = columns
        .map(({ value }) => value?.(row))
        .filter((value) => typeof value === 'string')
        .join(' ')
        .toLowerCase();
      return words.every((word) => text.includes(word));
    };
    const selected = words.length > 0 ? rows.filter(matches) : [...rows];
    const value = columns.find(({ title }) => title === this.#sorted)?.value;
    const { order } = this.options;
    return selected.sort(
      value ? (a, b) => (this.#descending ? -1 : 1) * compare(value(a), value(b)) || order(a, b) : order,
    );
  }

  #header({ title, style, value }) {
    const isSorted = this.#sorted === title;
    // Ascending, descending, then the table's own order again.
    const onclick = () => {
      this.#sorted = isSorted && this.#descending ? null : title;
      this.#descending = isSorted && !this.#descending;
      this.#turnTo(0);
    };
    const sort = isSorted && (this.#descending ? 'descending' : 'ascending');
    return h('th', { scope: 'col', class: style, 'aria-sort': sort }, value ? h('button', { onclick }, title) : title);
  }

  #filterField() {
    const oninput = (event) => {
      this.#filter = event.target.value;
      this.#turnTo(0);
      rememberFilter(this.#filter);
    };
    const label = `Filter ${this.options.label.toLowerCase()}`;
    return h('input', {
      type: 'search',
      value: this.#filter,
      placeholder: `${label}  ( / )`,
      'aria-label': label,
      'aria-keyshortcuts': '/',
      oninput,
    });
  }

  #pager(total, shown, pages) {
    const first = this.#page * this.options.pageSize;
    // Not `disabled`: that would drop the keyboard's focus at the last page.
    const turn = (title, to) =>
      h('button', { 'aria-disabled': String(to < 0 || to >= pages), onclick: () => this.#turnTo(to) }, title);
    return h(
      'div',
      { class: 'pager' },
      h(
        'span',
        { class: 'muted' },
        pages > 1 ? `${count(first + 1)}–${count(first + shown)} of ${count(total)}` : `${count(total)} in all`,
      ),
      pages > 1 && [turn('Previous', this.#page - 1), turn('Next', this.#page + 1)],
    );
  }

  #turnTo(page) {
    this.#page = Math.max(0, page);
    this.scope.render();
  }
}
