// The map of nodes and ways. A few nodes stand in a ring with all their ways. Many are dots around the chosen node,
// ordered by their round trip from it, and only unusual ways are drawn.

import {h, svg} from './dom.js';
import {beside} from './place.js';

export const narrow = matchMedia('(max-width: 760px)');

// With more nodes, the labels of all ways would cover each other.
const allLabelsUpTo = 4;
const mostLines = 24;

export function map(m) {
  if (!m) return undefined;
  const ways = m.ways ?? [];
  const [width, height] = narrow.matches ? [340, 330] : [640, m.nodes.length < 3 ? 200 : 370];
  return h('section', {class: 'card map', 'data-key': 'map'},
    h('div', {class: 'card-head'}, h('h2', {}, 'Map', h('small', {}, m.note))),
    svg('svg', {viewBox: `${-width / 2} ${-height / 2} ${width} ${height}`, role: 'group', 'aria-label': 'Map'},
      (m.complete ? ring : field)(m, ways, width / 2, height / 2)),
    h('div', {class: 'legend'},
      sample('ok', 'direct'), sample('ok relayed', 'relayed'), sample('warn', 'loses packets'),
      sample('fail', 'broken'), sample('idle', 'not measured')));
}

const sample = (style, name) => h('span', {},
  svg('svg', {width: 22, height: 6, class: `way ${style}`}, svg('line', {x1: 1, y1: 3, x2: 21, y2: 3})), name);

const point = (x, y) => ({x: Math.round(x * 10) / 10, y: Math.round(y * 10) / 10});
const shorten = (text, most) => text.length > most ? `${text.slice(0, most / 2 - 1)}…${text.slice(-most / 2)}` : text;

function ring(m, ways, right, bottom) {
  const n = m.nodes.length;
  const angles = m.nodes.map((_, i) => 2 * Math.PI * i / n - (n === 2 ? Math.PI : Math.PI / 2));
  const [xs, ys] = [spread(angles.map(Math.cos), right - (narrow.matches ? 44 : 70)),
    spread(angles.map(Math.sin), bottom - 62)];
  const at = new Map(m.nodes.map((node, i) => [node.name, point(xs[i], ys[i])]));
  const labelled = ways.filter(w => n <= allLabelsUpTo || w.from === m.focus || w.to === m.focus ||
    w.level === 'warn' || w.relayed && n <= 6);
  // along says where on its line a label stands, so that it covers neither another label nor a name.
  const along = w => {
    const apart = Math.abs(m.nodes.findIndex(x => x.name === w.from) - m.nodes.findIndex(x => x.name === w.to));
    const fromFocus = apart === 1 || apart === n - 1 ? 0.42 : 0.62;
    if (n <= allLabelsUpTo) return n === 4 && apart === 2 ? 0.3 : 0.5;
    return w.from === m.focus ? fromFocus : w.to === m.focus ? 1 - fromFocus : 0.5;
  };
  return [
    svg('g', {}, ways.map(w =>
      line(w, at, labelled.includes(w) || w.relayed || w.level === 'fail' ? '' : 'faint'))),
    svg('g', {}, labelled.map(w => label(w, at, along(w)))),
    svg('g', {}, m.nodes.map(node => server(node, at.get(node.name), node.name === m.focus))),
  ];
}

// spread scales values so that they reach from -limit to limit.
function spread(values, limit) {
  const [low, high] = [Math.min(...values), Math.max(...values)];
  return values.map(v => high - low < 0.01 ? 0 : ((v - low) / (high - low) * 2 - 1) * limit);
}

// field places the dots on a spiral with the golden angle, which fills an ellipse evenly.
function field(m, ways, right, bottom) {
  const others = m.nodes.filter(node => node.name !== m.focus);
  const at = new Map([[m.focus, point(0, 0)]]);
  others.forEach((node, i) => {
    const distance = Math.sqrt(0.13 + 0.87 * (i + 0.5) / others.length);
    const angle = i * Math.PI * (3 - Math.sqrt(5));
    at.set(node.name, point(Math.cos(angle) * distance * (right - 28), Math.sin(angle) * distance * (bottom - 22)));
  });
  const wayTo = new Map(ways.map(w => [w.to, w]));
  const few = others.length <= 40;
  const drawn = few ? ways : ways.filter(w => w.relayed || w.level === 'warn' || w.level === 'fail').slice(0, mostLines);
  const radius = Math.min(8, Math.sqrt(right * bottom / others.length) * 0.48);
  const levelOf = node => node.level === 'ok' && wayTo.get(node.name)?.level === 'warn' ? 'warn' : node.level;
  const dot = node => svg('a', {'data-key': node.name, class: `dot ${levelOf(node)}`, tabindex: -1,
    href: beside({show: `nodes/${node.name}`})},
  svg('title', {}, `${node.name}: ${node.note}\n${wayTo.get(node.name)?.title ?? ''}`),
  svg('circle', {cx: at.get(node.name).x, cy: at.get(node.name).y, r: radius * (levelOf(node) === 'ok' ? 1 : 1.35)}),
  few && svg('text', {x: at.get(node.name).x, y: at.get(node.name).y + 20}, shorten(node.name, 12)));
  return [
    svg('g', {}, drawn.map(w => line(w, at, w.level === 'ok' && !w.relayed ? 'faint' : 'thin'))),
    svg('g', {}, others.map(dot)),
    svg('g', {}, server(m.nodes.find(node => node.name === m.focus), point(0, 0), true)),
  ];
}

function line(w, at, style) {
  const [a, b] = [at.get(w.from), at.get(w.to)];
  return svg('g', {class: `way ${w.level} ${w.relayed ? 'relayed' : ''} ${style}`},
    svg('title', {}, w.title), svg('line', {x1: a.x, y1: a.y, x2: b.x, y2: b.y}));
}

function label(w, at, along) {
  const [a, b] = [at.get(w.from), at.get(w.to)];
  const {x, y} = point(a.x + (b.x - a.x) * along, a.y + (b.y - a.y) * along);
  const lines = w.label.map(text => shorten(text, 22));
  const [width, height] = [Math.max(...lines.map(text => text.length)) * 6.6 + 16, lines.length * 14 + 7];
  return svg('g', {class: `label ${w.level}`, transform: `translate(${x} ${y})`}, svg('title', {}, w.title),
    svg('rect', {x: -width / 2, y: -height / 2, width, height, rx: 10}),
    lines.map((text, i) => svg('text', {y: -height / 2 + 14.5 + i * 14}, text)));
}

function server(node, {x, y}, chosen) {
  const top = y < -1 ? -43 : 37;
  return svg('a', {'data-key': node.name, class: `node ${node.level} ${chosen ? 'chosen' : ''}`,
    href: beside({show: `nodes/${node.name}`}), 'aria-label': `${node.name}: ${node.note}`},
  svg('g', {transform: `translate(${x} ${y})`},
    svg('title', {}, node.name),
    svg('circle', {r: 24, class: 'halo'}), svg('circle', {r: 19}),
    svg('path', {d: 'M-8-8h16v6.5H-8zM-8 1.5h16V8H-8zM-4.5-4.7h.1M-4.5 4.7h.1'}),
    svg('text', {y: top, class: 'name'}, shorten(node.name, narrow.matches ? 12 : 22)),
    svg('text', {y: top + 14}, node.note)));
}
