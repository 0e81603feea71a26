// Signs in, then shows the view of the address until it changes.

import { allows } from './api/access.js';
import { ApiError, request } from './api/request.js';
import { session } from './api/session.js';
import { closeAll } from './api/watch.js';
import { whyRejected } from './model/token.js';
import { currentRoute, link } from './route.js';
import { Scope } from './scope.js';
import { events } from './views/events.js';
import { nodes } from './views/nodes.js';
import { object } from './views/object.js';
import { overview } from './views/overview.js';
import { pods } from './views/pods.js';
import { resources } from './views/resources.js';
import { shell } from './views/shell.js';
import { signInForm } from './views/sign-in.js';
import { workloads } from './views/workloads.js';
import { closeDialogs } from './widgets/dialog.js';
import { h } from './widgets/dom.js';

const VIEWS = new Map(Object.entries({ '': overview, nodes, workloads, pods, events, resources, object }));
const main = document.getElementById('main');
const top = document.getElementById('top');
let view = null;
let bar = null;

function show(next, route) {
  const previous = view;
  closeDialogs();
  // Opened first, so that watches which both views use go on.
  view = new Scope(main, next, route);
  previous?.close();
}

function navigate() {
  if (!session.user) return;
  const route = currentRoute();
  const before = view?.route;
  show(VIEWS.get(route.page) ?? unknownPage, route);
  bar.render();
  // Another tab of an object or another namespace: the keyboard stays where it is.
  const place = (of) => of && [of.page, ...of.parts.slice(0, 3)].join('/');
  if (place(before) !== place(route)) {
    scrollTo(0, 0);
    if (before) main.focus({ preventScroll: true });
  }
}

function unknownPage() {
  return () => [h('h1', {}, 'No such page'), h('p', {}, h('a', { href: link('') }, 'Go to the overview'))];
}

/** Signs in with a token, or with the browser's certificate if there is none. */
async function signIn(token, keep) {
  session.token = token;
  try {
    const body = { apiVersion: 'authentication.k8s.io/v1', kind: 'SelfSubjectReview' };
    const review = await request('/apis/authentication.k8s.io/v1/selfsubjectreviews', { method: 'POST', body });
    const user = review.status.userInfo.username;
    if (user === 'system:anonymous') throw new ApiError(401, 'Unauthorized');
    await chooseNamespace(user);
    session.begin(user, keep);
  } catch (error) {
    if (error.code === 401) session.end();
    throw error;
  }
  bar = new Scope(top, shell, { signOut });
  navigate();
}

/** A user who may not see all namespaces starts in the likeliest one. */
async function chooseNamespace(user) {
  const route = currentRoute();
  if (route.namespace || (await allows({ verb: 'list', resource: 'pods' }))) return;
  const namespace = /^system:serviceaccount:([^:]+):/.exec(user)?.[1] ?? 'default';
  history.replaceState(null, '', link(route.page, route.parts, { namespace }));
}

/** Drops the token and all data. */
function signOut(message) {
  session.end();
  bar?.close();
  top.replaceChildren();
  document.getElementById('toast').replaceChildren();
  show(signInForm, { page: 'sign-in', parts: [], signIn, message });
  closeAll();
  document.getElementById('token').focus();
}

session.onRejected = () => signOut(whyRejected(session.token, Date.now()));
addEventListener('hashchange', navigate);
addEventListener('keydown', (event) => {
  const filter = main.querySelector('input[type=search]');
  if (event.key !== '/' || event.ctrlKey || event.metaKey || !filter) return;
  if (event.target.closest('input, select, dialog')) return;
  event.preventDefault();
  filter.focus();
});

const kept = session.keptToken();
signIn(kept, Boolean(kept)).catch((error) => {
  if (!(error instanceof ApiError)) throw error;
  if (error.code !== 401 && error.code !== 403) signOut(error.message);
  else signOut(kept ? whyRejected(kept, Date.now()) : '');
});
