// Pods, with what is wrong first.

import { watchPods } from '../api/cluster.js';
import { podColumns } from '../widgets/columns.js';
import { heading, unavailable, where } from '../widgets/parts.js';
import { Table } from '../widgets/table.js';

export function pods(scope, { namespace }) {
  const source = watchPods(scope, namespace);
  const table = new Table(scope, { label: 'Pods', filtered: true, empty: `No pods ${where(namespace)}.` });
  return () => [
    heading('Pods', `Worst first, ${where(namespace)}`),
    unavailable(source, 'pods', namespace) ?? table.draw(podColumns(namespace), source.rows),
  ];
}
