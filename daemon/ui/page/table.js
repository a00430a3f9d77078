// Tables. The server filters, sorts and cuts them, so the browser never holds more than one page of rows.

import {h} from './dom.js';
import {actionButton, advice, bar, command, failure, graph, mark, number} from './parts.js';
import {beside, link, place} from './place.js';

export function table(t) {
  const rows = t.rows ?? [];
  return h('section', {class: 'card', 'data-key': t.title},
    h('div', {class: 'card-head'}, h('h2', {}, t.title, t.total > 0 && h('small', {}, count(t))), command(t.command)),
    failure(t.error),
    rows.length > 0 ? grid(t, rows) : !t.error && advice(t.total > 0 ? 'No row matches.' : t.empty),
    rows.length < t.matches && (t.paged ? pager(t, rows.length) : rest(t, rows.length)));
}

const count = t => t.matches < t.total ? `${number(t.matches)} of ${number(t.total)}` : number(t.total);

function grid(t, rows) {
  const actions = rows.some(r => r.action);
  const shown = place().show;
  const used = i => t.paged || rows.some(r => r.cells[i].text); // short tables have little room
  return h('div', {class: 'scroll'}, h('table', {},
    h('thead', {}, h('tr', {},
      t.columns.map((name, i) => used(i) && heading(name, i + 1, t.paged)),
      actions && h('th', {'aria-label': 'Action'}))),
    h('tbody', {}, rows.map(r => h('tr', {'data-key': r.key ?? r.ref, class: shown && r.ref === shown && 'shown'},
      r.cells.map((c, i) => i === 0 ? firstCell(r, c) : used(i) && cell(c, t.columns[i])),
      actions && h('td', {class: 'act'}, actionButton(r.action)))))));
}

// Columns count from 1 in the address, and a negative one sorts backwards.
function heading(name, column, sortable) {
  if (!sortable) return h('th', {scope: 'col'}, name);
  const sort = Number(place().sort);
  const order = sort === column && 'ascending' || sort === -column && 'descending';
  return h('th', {scope: 'col', 'aria-sort': order},
    h('a', {href: beside({sort: sort === column ? -column : column, offset: 0})}, name));
}

const firstCell = (r, c) => h('td', {class: 'first'}, h('div', {}, mark(r.level),
  r.ref ? h('a', {class: 'open', href: beside({show: r.ref})}, c.text) : h('span', {}, c.text)));

const cell = (c, column) => h('td', {'data-column': c.text && column, class: c.style}, content(c));

export const content = c => [
  c.share !== undefined && bar(c.share, c.level),
  graph(c.graph),
  c.text && h(c.ref ? 'a' : 'span', {href: c.ref && beside({show: c.ref}), class: c.level}, keepFlags(c.text)),
];

// A browser would end a line between the dashes of a flag and its name.
const keepFlags = text =>
  text.split(/(?<= )(--?[a-z][a-z-]{0,24})/).map((part, i) => i % 2 ? h('span', {class: 'flag'}, part) : part);

function pager(t, length) {
  const turn = (name, offset, possible) =>
    h('a', {class: 'turn', href: possible && beside({offset}), 'aria-disabled': String(!possible)}, name);
  return h('div', {class: 'card-foot'},
    h('span', {}, `${number(t.offset + 1)}–${number(t.offset + length)} of ${number(t.matches)}`),
    turn('Previous', Math.max(0, t.offset - t.size), t.offset > 0),
    turn('Next', t.offset + length, t.offset + length < t.matches));
}

const rest = (t, length) => h('div', {class: 'card-foot'},
  h('span', {}, `${number(t.matches - length)} more`),
  t.view && h('a', {class: 'turn', href: link({view: t.view, q: t.query})}, 'Show all'));
