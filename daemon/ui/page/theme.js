// The page follows the system's dark or light scheme until the button chooses the other one.

import {byID} from './dom.js';

const root = document.documentElement;

// A browser that blocks cookies throws on every use of localStorage. The choice then lasts until the next reload.
function stored(use) {
  try {
    return use(localStorage);
  } catch {
    return undefined;
  }
}

export function handleTheme() {
  root.dataset.theme = stored(s => s.getItem('nodenet-theme')) ?? '';
  byID('theme').onclick = () => {
    const system = matchMedia('(prefers-color-scheme: dark)').matches ? 'dark' : 'light';
    const next = (root.dataset.theme || system) === 'dark' ? 'light' : 'dark';
    root.dataset.theme = next === system ? '' : next;
    stored(s => s.setItem('nodenet-theme', root.dataset.theme));
  };
}
