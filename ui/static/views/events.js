// The newest events.

import { EVENTS_MAX, watchEvents } from '../api/cluster.js';
import { count } from '../model/format.js';
import { eventColumns, newestFirst } from '../widgets/columns.js';
import { heading, unavailable, where } from '../widgets/parts.js';
import { Table } from '../widgets/table.js';

export function events(scope, { namespace }) {
  const source = watchEvents(scope, namespace);
  const table = new Table(scope, {
    label: 'Events',
    filtered: true,
    order: newestFirst,
    empty: `No recent events ${where(namespace)}.`,
  });
  return () => [
    heading('Events', `${source.truncated ? `The newest ${count(EVENTS_MAX)}` : 'Newest first'}, ${where(namespace)}`),
    unavailable(source, 'events', namespace) ?? table.draw(eventColumns({ withObject: true }), source.rows),
  ];
}
