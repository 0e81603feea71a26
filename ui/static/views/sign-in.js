// The form for a token.

import { cleanToken, whyRejected } from '../model/token.js';
import { toast } from '../widgets/dialog.js';
import { h } from '../widgets/dom.js';
import { checkbox } from '../widgets/parts.js';

export function signInForm(scope, { signIn, message }) {
  let problem = message;
  let keep = false;
  let busy = false;

  async function attempt(token, note) {
    if (busy) return;
    busy = true;
    try {
      await signIn(token, keep && Boolean(token));
      if (note) toast(note);
    } catch (error) {
      if (error.code !== 401 && error.code !== 403) problem = error.message;
      else if (!token)
        problem = 'The browser has sent no valid certificate of this cluster. Import one, then restart the browser.';
      else problem = error.code === 401 ? whyRejected(token, Date.now()) : error.message;
    }
    busy = false;
    scope.render();
  }

  function onsubmit(event) {
    event.preventDefault();
    const cleaned = cleanToken(document.getElementById('token').value);
    problem = cleaned.problem;
    scope.render();
    if (cleaned.token) attempt(cleaned.token, cleaned.note);
  }

  // The field has no name, so that no submission of the form can put it into an address.
  return () =>
    h(
      'form',
      { class: 'card sign-in', 'data-key': 'sign-in', onsubmit },
      h('img', { src: 'icon.svg', alt: '', width: 48, height: 48 }),
      h('h1', {}, 'Sign in'),
      h('p', { class: 'muted' }, `Kontiki at ${location.host}. You see and change what your own rights allow.`),
      h('label', { for: 'token' }, 'Token'),
      h('input', { id: 'token', type: 'password', autocomplete: 'off', 'aria-describedby': 'problem token-help' }),
      h('p', { id: 'token-help', class: 'muted' }, 'Get one with ', h('code', {}, 'kubectl create token ACCOUNT')),
      checkbox('Keep it in this tab across reloads', false, (checked) => {
        keep = checked;
      }),
      h('p', { id: 'problem', class: 'problem', role: 'alert' }, problem),
      h('button', { class: 'primary' }, 'Sign in'),
      h('button', { type: 'button', onclick: () => attempt(null) }, "Use the browser's certificate"),
    );
}
