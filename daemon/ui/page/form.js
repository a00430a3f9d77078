// The fields of a dialog.

import {h} from './dom.js';

const plain = {autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false'};

function input({name, type, value, options}) {
  switch (type) {
    case 'select':
      return h('select', {name}, options.map(o => {
        const option = h('option', {selected: o.value === (value ?? '')}, o.label);
        option.value = o.value; // h leaves an empty one out
        return option;
      }));
    case 'lines':
      return h('textarea', {name, rows: 2, ...plain}, value);
    case 'zone':
      return h('input', {name, value: value ?? Intl.DateTimeFormat().resolvedOptions().timeZone, ...plain});
    default:
      return h('input', {name, value, ...plain});
  }
}

export const field = f => f.type === 'checkbox' ?
  [f.hint && h('small', {}, f.hint),
    h('label', {class: 'check'}, h('input', {type: 'checkbox', name: f.name, checked: f.value}), f.label)] :
  h('label', {class: 'field'}, h('span', {}, f.label), input(f), f.hint && h('small', {}, f.hint));

// valuesIn returns what the user has entered, by the names of the fields.
export const valuesIn = parent => Object.fromEntries([...parent.querySelectorAll('[name]')].map(e =>
  [e.name, e.type === 'checkbox' && !e.checked ? '' : e.value]));
