// The verdict of the first screen, and the figures that head a page.

import {h} from './dom.js';
import {advice, command, graph, mark, number} from './parts.js';
import {beside, link} from './place.js';

export const verdict = v => v && h('section', {class: `verdict ${v.level}`, 'data-key': 'verdict'},
  h('div', {class: 'headline'}, mark(v.level), h('div', {}, h('h1', {}, v.title), h('p', {}, v.summary))),
  v.problems && h('ol', {}, v.problems.map(problem)),
  v.more > 0 && h('a', {class: 'more', href: link({view: 'problems'})}, `${number(v.more)} more`));

const problem = p => h('li', {'data-key': p.title}, mark(p.level),
  h('div', {},
    h('h2', {}, p.ref ? h('a', {class: 'open', href: beside({show: p.ref})}, p.title) : p.title),
    p.detail && h('p', {}, p.detail),
    advice(p.fix)),
  command(p.command));

export const tiles = (list, key) => list && h('div', {class: 'tiles', 'data-key': key}, list.map(t =>
  h(t.view ? 'a' : 'div', {class: 'tile', href: t.view && link({view: t.view})},
    h('span', {}, t.label), h('strong', {}, t.value), graph(t.graph), h('small', {class: t.level}, t.note))));
