// Deployments, StatefulSets, DaemonSets, Jobs and CronJobs, with what is wrong first.

import { watchWorkloads } from '../api/cluster.js';
import { AGE, KIND, NAME, NAMESPACE, READY, STATUS } from '../widgets/columns.js';
import { heading, unavailable, unavailableOf, where } from '../widgets/parts.js';
import { Table } from '../widgets/table.js';

export function workloads(scope, { namespace }) {
  const { sources, rows } = watchWorkloads(scope, namespace);
  const table = new Table(scope, { label: 'Workloads', filtered: true, empty: `No workloads ${where(namespace)}.` });
  const columns = [NAME, KIND, !namespace && NAMESPACE, STATUS, READY, AGE];
  return () => {
    const pending = sources.find(([, source]) => !source.loaded && !source.error);
    const anyLoaded = sources.some(([, source]) => source.loaded);
    return [
      heading('Workloads', `Worst first, ${where(namespace)}`),
      unavailableOf(sources, namespace),
      pending ? unavailable(pending[1], 'workloads') : anyLoaded && table.draw(columns, rows()),
    ];
  };
}
