// Who changed an object, and when: its last versions, and the managers of its fields.

import { request } from '../../api/request.js';
import { HIDDEN, ownedPaths } from '../../model/objects.js';
import { h } from '../../widgets/dom.js';
import { age, notice, section, unavailable } from '../../widgets/parts.js';
import { Table } from '../../widgets/table.js';

const VERSIONS_MAX = 50;
/** An object that changes all the time is read no more often. */
const READ_EVERY_MS = 2000;
const PATHS_MAX = 12;

const ENDS = {
  compacted: 'The store no longer has earlier versions.',
  limit: 'Earlier versions are not shown.',
};

const MANAGER_COLUMNS = [
  {
    title: 'Manager',
    style: 'name',
    cell: (row) => [
      row.manager,
      h('div', { class: 'detail' }, row.operation, row.subresource && ` of ${row.subresource}`),
    ],
  },
  { title: 'Last change', style: 'number', cell: (row) => age(Date.parse(row.time)) },
  { title: 'Fields', style: 'text', cell: (row) => paths(ownedPaths(row.fieldsV1, 2)) },
];

function paths(all) {
  return [
    all.slice(0, PATHS_MAX).map((path) => h('span', { class: 'chip' }, path)),
    all.length > PATHS_MAX && ` and ${all.length - PATHS_MAX} more`,
  ];
}

/** Reads the versions of an object whenever `current()` names another one than before. */
function followVersions(scope, path, current) {
  const read = { value: null, loaded: false, error: null };
  let had = null;
  const step = async (signal, connected) => {
    const version = current();
    if (version !== had) {
      const value = await request(`/kontiki/history${path}?limit=${VERSIONS_MAX}`, { signal });
      Object.assign(read, { value, loaded: true, error: null });
      had = version;
      connected();
      scope.changed();
    }
    return READ_EVERY_MS;
  };
  scope.repeat(step, (error) => {
    Object.assign(read, { loaded: false, error });
    scope.changed();
  });
  return read;
}

export function history(scope, target) {
  const order = (a, b) => (Date.parse(b.time) || 0) - (Date.parse(a.time) || 0);
  const table = new Table(scope, { label: 'Managers', order, empty: 'The object has no managed fields.' });
  let [version, read] = [null, null];
  return ({ metadata }) => {
    version = metadata.resourceVersion;
    read ??= followVersions(scope, target.path, () => version);
    const managers = (metadata.managedFields ?? []).map((entry, index) => ({ ...entry, key: index }));
    // So a server of an earlier release answers.
    const unknown = [403, 404].includes(read.error?.code) && notice('This server does not show earlier versions.');
    return [
      section('Changes', unknown || (unavailable(read, 'earlier versions') ?? versions(read.value, target))),
      section('Managers of its fields', table.draw(MANAGER_COLUMNS, managers)),
    ];
  };
}

function versions({ versions: all, end }, { type }) {
  const version = ({ revision, time, manager, subresource, created, changes, omitted }) =>
    h(
      'li',
      { 'data-key': revision },
      h(
        'p',
        {},
        h('b', {}, manager ?? 'An unknown client'),
        created ? ' created it' : ` changed ${subresource ? `its ${subresource}` : 'it'}`,
        time && [' ', age(Date.parse(time)), ' ago'],
        h('span', { class: 'muted' }, ` · revision ${revision}`),
      ),
      changes?.length > 0 &&
        h(
          'ul',
          { class: 'changes' },
          changes.map((one) => change(one, type)),
        ),
      omitted > 0 && h('p', { class: 'muted' }, `and ${omitted} more changes`),
    );
  return [
    h('ol', { class: 'card versions' }, all.map(version)),
    ENDS[end] && h('p', { class: 'muted after' }, ENDS[end]),
  ];
}

function change({ path, old, new: next, masked }, type) {
  const hidden = masked || (type === 'Secret' && path.startsWith('metadata.annotations'));
  const text = (value) => (hidden ? HIDDEN : JSON.stringify(value));
  return h(
    'li',
    {},
    h('code', {}, path),
    ' ',
    old !== undefined && h('del', {}, text(old)),
    old !== undefined && next !== undefined && ' → ',
    next !== undefined && h('ins', {}, text(next)),
  );
}
