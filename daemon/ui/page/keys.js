// The keyboard. Everything is also reachable with Tab and Enter.

import {byID} from './dom.js';
import {beside, place} from './place.js';

function move(step) {
  const within = byID('detail').contains(document.activeElement) ? byID('detail') : byID('view');
  const rows = [...within.querySelectorAll('a.open')];
  rows[Math.max(0, rows.indexOf(document.activeElement) + step)]?.focus();
}

function escape() {
  if (place().show) location.hash = beside({show: ''});
  else byID('main').focus();
}

function commandFor({key, target}) {
  if (key === 'Escape') return escape;
  if (target.matches('input')) return key === 'ArrowDown' && (() => move(1));
  if (key === '/') return () => byID('search').select();
  if (key === 'j' || key === 'ArrowDown' && target.matches('a.open')) return () => move(1);
  if (key === 'k' || key === 'ArrowUp' && target.matches('a.open')) return () => move(-1);
  return /^[0-9]$/.test(key) && (() => byID('nav').children[key]?.click());
}

export function handleKeys() {
  byID('skip').onclick = () => byID('main').focus();
  document.addEventListener('keydown', event => {
    const run = !(event.ctrlKey || event.metaKey || event.altKey || byID('confirm').open) && commandFor(event);
    if (!run) return;
    event.preventDefault();
    run();
  });
}
