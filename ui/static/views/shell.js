// What is around every view: navigation, the namespace, the user, the state of the connection.

import { outages, outagesChanged } from '../api/repeat.js';
import { pathOf } from '../api/request.js';
import { session } from '../api/session.js';
import { currentRoute, link } from '../route.js';
import { h, patch } from '../widgets/dom.js';

const PAGES = [
  ['', 'Overview'],
  ['nodes', 'Nodes'],
  ['workloads', 'Workloads'],
  ['pods', 'Pods'],
  ['events', 'Events'],
  ['resources', 'Resources'],
];

function namespaceName({ metadata }) {
  return metadata.name;
}

export function shell(scope, { signOut }) {
  const namespaces = scope.watch(pathOf('v1', 'namespaces'), { row: namespaceName });
  const banner = document.getElementById('connection');
  outagesChanged.addEventListener('change', scope.changed);
  scope.defer(() => {
    outagesChanged.removeEventListener('change', scope.changed);
    banner.replaceChildren();
  });
  return () => {
    const route = currentRoute();
    patch(banner, outage());
    return [
      h('button', { class: 'skip', onclick: () => document.getElementById('main').focus() }, 'Skip to content'),
      h('span', { class: 'brand' }, h('img', { src: 'icon.svg', alt: '', width: 26, height: 26 }), 'Kontiki'),
      h(
        'nav',
        { 'aria-label': 'Pages' },
        PAGES.map(([page, title]) =>
          h('a', { href: link(page), 'aria-current': page === route.page && 'page' }, title),
        ),
      ),
      namespaceChoice(namespaces, route),
      h(
        'div',
        { class: 'user' },
        h('span', { title: session.user }, session.user.replace(/^system:serviceaccount:/, '')),
        // A page cannot make the browser withhold its certificate.
        session.token && h('button', { onclick: () => signOut('') }, 'Sign out'),
      ),
    ];
  };
}

/** A list, or a field for users who may not list namespaces. */
function namespaceChoice(namespaces, { page, parts, namespace: chosen }) {
  const onchange = ({ target }) => {
    const namespace = target.value.trim();
    location.hash =
      page === 'object' ? link('resources', parts.slice(0, 1), { namespace }) : link(page, parts, { namespace });
  };
  const names = [...new Set(['', chosen, ...namespaces.rows])].sort();
  const control = namespaces.error
    ? h('input', {
        id: 'namespace',
        'data-key': chosen,
        value: chosen,
        placeholder: 'all',
        autocapitalize: 'none',
        spellcheck: 'false',
        onchange,
      })
    : h(
        'select',
        { id: 'namespace', onchange },
        names.map((name) => h('option', { value: name, selected: name === chosen }, name || 'All namespaces')),
      );
  return h('div', { class: 'namespace' }, h('label', { for: 'namespace' }, 'Namespace'), control);
}

function outage() {
  const all = [...outages.values()];
  if (all.length === 0) return [];
  const [{ error, since }] = all;
  return h(
    'p',
    {},
    error.code === 0 ? error.message : `The server cannot serve: ${error.message}.`,
    ` What you see is from before ${new Date(since).toLocaleString()}. The page keeps trying. `,
    h('button', { onclick: () => [...outages.values()].forEach(({ restart }) => restart()) }, 'Try now'),
  );
}
