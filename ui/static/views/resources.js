// Every kind that the cluster has, and its objects with the columns of `kubectl get`.

import { discover, findType } from '../api/discovery.js';
import { pathOf } from '../api/request.js';
import { copies } from '../model/copies.js';
import { compare, identity } from '../model/health.js';
import { volumeData } from '../model/objects.js';
import { link } from '../route.js';
import { AGE, NAME, NAMESPACE } from '../widgets/columns.js';
import { h } from '../widgets/dom.js';
import { age, heading, kindOf, unavailable, where } from '../widgets/parts.js';
import { Table } from '../widgets/table.js';

const VOLUME_COLUMNS = [
  {
    title: 'Last backup',
    style: 'number',
    value: (row) => -row.backedUp || 0,
    cell: (row) => age(row.backedUp) || 'none',
  },
  { title: 'Copies', style: 'wraps', value: (row) => row.copies },
  { title: 'Activity', style: 'wraps', value: (row) => row.activity },
];

export function resources(scope, route) {
  return route.parts[0] ? objects(scope, route) : types(scope);
}

function types(scope) {
  const found = scope.load(discover);
  const order = (a, b) => compare(a.group, b.group) || compare(a.kind, b.kind);
  const table = new Table(scope, { label: 'Kinds', filtered: true, order });
  const columns = [
    {
      title: 'Kind',
      style: 'name',
      value: (row) => row.kind,
      cell: (row) => h('a', { href: link('resources', [row.type]) }, row.kind),
    },
    { title: 'Resource', style: 'minor', value: (row) => row.resource },
    { title: 'API version', style: 'text', value: (row) => row.apiVersion },
    { title: 'Scope', style: 'minor', value: (row) => (row.namespaced ? 'Namespace' : 'Cluster') },
  ];
  return () => [
    heading('Resources', 'Every kind of object in this cluster'),
    unavailable(found, 'the kinds') ??
      table.draw(
        columns,
        found.value.map((type) => ({ ...type, key: type.type })),
      ),
  ];
}

function objects(scope, { parts: [type], namespace }) {
  const isVolume = type === 'PersistentVolume';
  function tableRow({ object, cells }) {
    const volume = isVolume && { ...volumeData(object.metadata), copies: copies(object.metadata) };
    return { ...identity(type, object.metadata), ...volume, cells };
  }
  const table = new Table(scope, { label: 'Objects', filtered: true, empty: 'There are none.' });
  const found = scope.load(
    () => findType(type),
    ({ apiVersion, resource, namespaced }) => {
      const source = scope.watch(pathOf(apiVersion, resource, namespaced && namespace), {
        row: tableRow,
        table: true,
        transient: true,
      });
      return { resource, namespaced, source };
    },
  );
  return () => {
    if (!found.loaded) return [heading(kindOf(type)), unavailable(found, 'the kind')];
    const { resource, namespaced, source } = found.value;
    const columns = [NAME, namespaced && !namespace && NAMESPACE, ...printedColumns(source.columns), AGE];
    if (isVolume) columns.push(...VOLUME_COLUMNS);
    return [
      heading(kindOf(type), namespaced ? `Objects ${where(namespace)}` : 'Objects of the cluster'),
      unavailable(source, resource, namespaced ? namespace : undefined) ?? table.draw(columns, source.rows),
    ];
  };
}

/** Without name and age, which the page has itself: an age from the server would stand still. */
function printedColumns(definitions) {
  const text = (cell) => (typeof cell === 'number' ? cell : String(cell ?? ''));
  return definitions.map(
    ({ name, priority }, index) =>
      !priority &&
      !/^(name|age|created at)$/i.test(name) && { title: name, style: 'wraps', value: (row) => text(row.cells[index]) },
  );
}
