// Questions before a change, and short messages after it.

import { h } from './dom.js';

const TOAST_MS = 6000;
let toastTimer;

export function toast(text) {
  const place = document.getElementById('toast');
  place.replaceChildren(h('p', {}, text));
  clearTimeout(toastTimer);
  toastTimer = setTimeout(() => place.replaceChildren(), TOAST_MS);
}

/** Asks, then calls `run`, which returns what to tell the user. An error stays in the dialog. */
export function confirm({ title, text, field, verb, dangerous, run }) {
  const problem = h('p', { class: 'problem', role: 'alert' });
  const submit = h('button', { class: dangerous ? 'danger' : 'primary' }, verb);
  const onsubmit = async (event) => {
    event.preventDefault();
    submit.disabled = true;
    try {
      toast(await run());
      dialog.close();
    } catch (error) {
      const unknown = error.code === 0 ? ' The change may or may not have been made.' : '';
      problem.replaceChildren(h('span', {}, error.message, unknown));
      submit.disabled = false;
      submit.focus();
    }
  };
  // Cancel comes first and so has the focus, unless there is a field.
  const dialog = h(
    'dialog',
    { 'aria-labelledby': 'dialog-title', 'aria-describedby': 'dialog-text' },
    h(
      'form',
      { onsubmit },
      h('h2', { id: 'dialog-title' }, title),
      h('p', { id: 'dialog-text' }, text),
      field,
      problem,
      h('div', { class: 'buttons' }, h('button', { type: 'button', onclick: () => dialog.close() }, 'Cancel'), submit),
    ),
  );
  dialog.addEventListener('close', () => dialog.remove());
  document.body.append(dialog);
  dialog.showModal();
}

export function closeDialogs() {
  document.querySelectorAll('dialog').forEach((dialog) => dialog.close());
}
