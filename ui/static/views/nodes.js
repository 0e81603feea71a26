// Nodes with their load.

import { USAGE_EVERY_MS, watchNodes, watchPods } from '../api/cluster.js';
import { pathOf } from '../api/request.js';
import { bytes, cores, quantity } from '../model/format.js';
import { AGE, NAME, STATUS } from '../widgets/columns.js';
import { heading, unavailable, usage } from '../widgets/parts.js';
import { Table } from '../widgets/table.js';

function share(title, resource, text, style) {
  return {
    title,
    style,
    value: (row) => row.used[resource] / row.allocatable[resource] || 0,
    cell: ({ name, used, allocatable }) =>
      usage(`${title} of ${name}`, used[resource], allocatable[resource], text(used[resource], allocatable[resource])),
  };
}

const columns = (rows) => [
  NAME,
  STATUS,
  share('CPU', 'cpu', (used, all) => `${cores(used)} of ${cores(all)} cores`),
  share('Memory', 'memory', (used, all) => `${bytes(used)} of ${bytes(all)}`),
  share('Pods', 'pods', (used, all) => `${used} of ${all}`, 'minor'),
  rows.some((row) => row.roles) && { title: 'Roles', style: 'minor', value: (row) => row.roles },
  { title: 'Version', style: 'minor', value: (row) => row.version },
  AGE,
];

export function nodes(scope) {
  const source = watchNodes(scope);
  const pods = watchPods(scope, '');
  const metrics = scope.poll(pathOf('metrics.k8s.io/v1beta1', 'nodes'), USAGE_EVERY_MS);
  const table = new Table(scope, { label: 'Nodes', filtered: true, empty: 'No node has joined yet.' });

  function rows() {
    const usages = new Map(metrics.value?.items?.map((item) => [item.metadata.name, item.usage]));
    const counts = new Map();
    for (const { node, ended } of pods.items.values()) if (!ended) counts.set(node, (counts.get(node) ?? 0) + 1);
    return source.rows.map((row) => {
      const { cpu, memory } = usages.get(row.name) ?? {};
      return {
        ...row,
        used: { cpu: quantity(cpu), memory: quantity(memory), pods: pods.loaded ? (counts.get(row.name) ?? 0) : NaN },
      };
    });
  }

  return () => [
    heading('Nodes', 'Usage, as a share of what pods may allocate'),
    source.loaded && metrics.error && unavailable(metrics, 'the usage of nodes'),
    unavailable(source, 'nodes') ?? table.draw(columns(source.rows), rows()),
  ];
}
