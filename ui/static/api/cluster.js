// What several views read.

import { eventRow } from '../model/events.js';
import { memberRows, nodeRow } from '../model/nodes.js';
import { podRow } from '../model/pods.js';
import { WORKLOADS, withCauses } from '../model/workloads.js';
import { pathOf, withQuery } from './request.js';

export const EVENTS_MAX = 1000;
/** The server asks kubelets as often. */
export const USAGE_EVERY_MS = 15_000;
const MEMBERS_EVERY_MS = 3000;

export function watchPods(scope, namespace, selectors = {}) {
  return scope.watch(withQuery(pathOf('v1', 'pods', namespace), selectors), { row: podRow });
}

export function watchNodes(scope) {
  return scope.watch(pathOf('v1', 'nodes'), { row: nodeRow });
}

export function watchEvents(scope, namespace, fieldSelector) {
  const path = withQuery(pathOf('v1', 'events', namespace), { fieldSelector });
  return scope.watch(path, { row: eventRow, newest: EVENTS_MAX });
}

export function pollMembers(scope) {
  const source = scope.poll('/kontiki/v1/members/status', MEMBERS_EVERY_MS);
  return { source, rows: () => memberRows(source.value?.members ?? []) };
}

/** Workloads of all kinds. `sources` has a collection for each resource. */
export function watchWorkloads(scope, namespace) {
  const pods = watchPods(scope, namespace);
  const sources = WORKLOADS.map(({ apiVersion, resource, row }) => [
    resource,
    scope.watch(pathOf(apiVersion, resource, namespace), { row }),
  ]);
  return {
    pods,
    sources,
    rows: () =>
      withCauses(
        sources.flatMap(([, source]) => source.rows),
        pods.rows,
      ),
  };
}

/** A field selector for equal values. */
export function fieldsEqual(fields) {
  return Object.entries(fields)
    .map(([name, value]) => `${name}=${value.replace(/[\\,=]/g, '\\$&')}`)
    .join(',');
}
