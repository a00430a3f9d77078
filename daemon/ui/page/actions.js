// Buttons that change something or copy a command. Every change is confirmed in a dialog.

import {byID, h} from './dom.js';
import {field, valuesIn} from './form.js';
import {command, failure} from './parts.js';
import {post} from './server.js';

const dialog = byID('confirm');
let toastTimer;

function toast(...content) {
  byID('toast').replaceChildren(...content);
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => byID('toast').replaceChildren(), 6000);
}

async function copy(button) {
  try {
    await navigator.clipboard.writeText(button.dataset.copy);
    toast('Copied');
  } catch { // browsers have no clipboard for pages without HTTPS, except on loopback
    getSelection().selectAllChildren(button);
    toast('Selected: press Ctrl+C to copy');
  }
}

function confirm(action, changed) {
  const result = h('div', {role: 'alert'});
  const cancel = h('button', {type: 'button', class: 'action', autofocus: true}, 'Cancel');
  const go = h('button', {type: 'button', class: 'action primary', id: 'go'}, action.submit ?? action.label);
  cancel.onclick = () => dialog.close();
  go.onclick = async () => {
    go.disabled = true;
    try {
      const {form} = action.change;
      if (form) form.values = {...form.values, ...valuesIn(dialog)};
      const done = await post('change', action.change);
      dialog.close();
      const said = done.command && !document.body.classList.contains('lan') ? ['Done: ', h('code', {}, done.command)] : ['Done'];
      toast(...said, ...(done.warnings ?? []).map(failure));
    } catch (error) {
      result.replaceChildren(failure(error.message));
      if (!dialog.open) toast(error.message);
    }
    go.disabled = false;
    changed();
  };
  dialog.onkeydown = ({key, target}) => {
    if (key !== 'Enter' || !target.matches('input')) return true;
    go.click();
    return false;
  };
  const parts = [h('h2', {id: 'question'}, action.question), action.effect && h('p', {}, action.effect),
    action.fields?.map(field), action.command && [h('small', {class: 'same'}, 'The same in a terminal'), command(action.command)],
    result, h('div', {class: 'buttons'}, cancel, go)];
  dialog.replaceChildren(...parts.flat(Infinity).filter(Boolean));
  dialog.showModal();
}

// handleClicks calls changed after each attempt to change something.
export function handleClicks(changed) {
  document.addEventListener('click', ({target}) => {
    const control = target.closest('a, button');
    if (control?.dataset.copy) copy(control);
    else if (control?.dataset.action) confirm(JSON.parse(control.dataset.action), changed);
    else if (!control && getSelection().isCollapsed) target.closest('tr')?.querySelector('a.open')?.click();
  });
}
