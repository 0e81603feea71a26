// One object of any kind: its heading, its actions and its tabs.

import { fieldsEqual, watchEvents } from '../api/cluster.js';
import { findType } from '../api/discovery.js';
import { pathOf, withQuery } from '../api/request.js';
import { nodeRow } from '../model/nodes.js';
import { podRow } from '../model/pods.js';
import { WORKLOADS } from '../model/workloads.js';
import { link, objectLink } from '../route.js';
import { eventColumns, newestFirst } from '../widgets/columns.js';
import { h } from '../widgets/dom.js';
import { badge, kindOf, notice, unavailable } from '../widgets/parts.js';
import { Table } from '../widgets/table.js';
import { actions } from './object/actions.js';
import { history } from './object/history.js';
import { logs } from './object/logs.js';
import { summary } from './object/summary.js';
import { yaml } from './object/yaml.js';

/** A tab is a function (scope, target) that returns a function which draws the object. */
const TABS = [
  { id: '', title: 'Summary', open: summary },
  { id: 'events', title: 'Events', open: events, outlivesObject: true },
  { id: 'history', title: 'History', open: history },
  { id: 'yaml', title: 'YAML', open: yaml },
  { id: 'logs', title: 'Logs', open: logs, only: 'Pod', outlivesObject: true },
];

const ROWS = new Map([['Pod', podRow], ['Node', nodeRow], ...WORKLOADS.map(({ type, row }) => [type, row])]);

function whole(object) {
  return object;
}

export function object(scope, { parts: [type = '', place = '-', name = '', tabId = ''] }) {
  const tabs = TABS.filter(({ only }) => !only || only === type);
  const tab = tabs.find(({ id }) => id === tabId) ?? tabs[0];
  const reference = { type, namespace: place === '-' ? '' : place, name };
  const found = scope.load(
    () => findType(type),
    (resource) => {
      // The owner of an object in a namespace may itself have none.
      const namespace = resource.namespaced ? reference.namespace : '';
      const path = pathOf(resource.apiVersion, resource.resource, namespace, name);
      const list = withQuery(pathOf(resource.apiVersion, resource.resource, namespace), {
        fieldSelector: fieldsEqual({ 'metadata.name': name }),
      });
      const source = scope.watch(list, { row: whole, fallback: path, transient: true });
      const target = { ...resource, namespace, name, path };
      return { target, source, drawTab: tab.open(scope, target), drawActions: actions(scope, target) };
    },
  );

  return () => {
    const { target, source, drawTab, drawActions } = found.value ?? {};
    const item = source?.items.get(`${target.namespace}/${name}`);
    // Items of a list may lack their kind.
    const current = item && { apiVersion: target.apiVersion, kind: target.kind, ...item };
    const state = current && ROWS.get(type)?.(current);
    const { namespace } = target ?? reference;
    const gone = source?.loaded && !current && notice(`This ${kindOf(type)} does not exist. It may have been deleted.`);
    const missing = unavailable(found, 'the object') ?? unavailable(source, `this ${kindOf(type)}`);
    return [
      h(
        'div',
        { class: 'heading object' },
        h(
          'div',
          {},
          h(
            'p',
            { class: 'muted' },
            h('a', { href: link('resources', [type]) }, kindOf(type)),
            namespace && ` in ${namespace}`,
          ),
          h('div', { class: 'title' }, h('h1', {}, name), state && badge(state)),
          state?.detail && h('p', { class: 'detail' }, state.detail),
        ),
        h('div', { class: 'buttons' }, current && drawActions(current)),
      ),
      h(
        'nav',
        { class: 'tabs', 'aria-label': 'Parts of the object' },
        tabs.map(({ id, title }) =>
          h('a', { href: objectLink(reference, id), 'aria-current': id === tab.id && 'page' }, title),
        ),
      ),
      missing ?? gone,
      h(
        'div',
        { 'data-key': objectLink(reference, tab.id) },
        !missing && (current || tab.outlivesObject) && drawTab(current),
      ),
    ];
  };
}

function events(scope, { kind, namespace, name }) {
  const source = watchEvents(
    scope,
    namespace,
    fieldsEqual({ 'involvedObject.kind': kind, 'involvedObject.name': name }),
  );
  const table = new Table(scope, { label: 'Events', order: newestFirst, empty: 'No recent events.' });
  return () => unavailable(source, 'its events') ?? table.draw(eventColumns({ withObject: false }), source.rows);
}
