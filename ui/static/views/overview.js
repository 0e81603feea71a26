// The first page: totals, what is wrong, the members of the store, the latest warnings.

import { pollMembers, watchEvents, watchNodes, watchWorkloads } from '../api/cluster.js';
import { bytes, count } from '../model/format.js';
import { BAD, GOOD, IDLE, WARNING, health, worstFirst } from '../model/health.js';
import { quorumHealth } from '../model/nodes.js';
import { link } from '../route.js';
import { KIND, NAME, NAMESPACE, STATUS, eventColumns, newestFirst } from '../widgets/columns.js';
import { h } from '../widgets/dom.js';
import { badge, heading, nameLink, notice, section, unavailable, unavailableOf, where } from '../widgets/parts.js';
import { Table } from '../widgets/table.js';

const figure = (title, field, format = count) => ({
  title,
  style: 'number minor',
  cell: (row) => row[field] !== undefined && format(row[field]),
});

const MEMBER_COLUMNS = [
  { title: 'Name', style: 'name', cell: (row) => row.name },
  { title: 'Role', cell: (row) => (row.leader ? h('span', { class: 'chip leader' }, row.role) : row.role) },
  { title: 'Status', style: 'text', cell: STATUS.cell },
  { title: 'Address', style: 'minor', cell: (row) => row.apiAddress },
  figure('Lag', 'lag'),
  figure('Revision', 'revision'),
  figure('Term', 'term'),
  figure('Database', 'databaseBytes', bytes),
  figure('Release', 'release', String),
];

/** What others depend on comes first. */
const RANKS = { Member: 0, Node: 1, Pod: 3 };
const byUrgency = (a, b) => b.level - a.level || (RANKS[a.type] ?? 2) - (RANKS[b.type] ?? 2) || worstFirst(a, b);

export function overview(scope, { namespace }) {
  const members = pollMembers(scope);
  const nodes = watchNodes(scope);
  const workloads = watchWorkloads(scope, namespace);
  const warnings = watchEvents(scope, namespace, 'type=Warning');
  const sources = [...workloads.sources, ['pods', workloads.pods]];
  const problemTable = new Table(scope, {
    label: 'Problems',
    pageSize: 10,
    order: byUrgency,
    empty: 'Nothing is wrong in what you may see.',
  });
  const memberTable = new Table(scope, { label: 'Members' });
  const warningTable = new Table(scope, {
    label: 'Warnings',
    pageSize: 5,
    order: newestFirst,
    empty: 'No recent warnings.',
  });
  const problemColumns = [
    { ...NAME, cell: (row) => (row.type === 'Member' ? row.name : nameLink(row)) },
    KIND,
    !namespace && NAMESPACE,
    STATUS,
  ];

  return () => {
    const [memberRows, nodeRows, workloadRows, podRows] = [
      members.rows(),
      nodes.rows,
      workloads.rows(),
      workloads.pods.rows,
    ];
    const listed = new Set(workloadRows.map((row) => row.key));
    const ownerless = podRows.filter((pod) => !listed.has(pod.owner));
    const problems = [memberRows, nodeRows, workloadRows, ownerless].flat().filter((row) => row.level >= WARNING);
    const pending = [nodes, ...sources.map(([, source]) => source)].find((source) => !source.loaded && !source.error);
    const anyWorkloads =
      workloads.sources.map(([, source]) => source).find((source) => source.loaded) ?? workloads.sources[0][1];
    return [
      heading('Overview', `Workloads ${where(namespace)}`),
      h(
        'div',
        { class: 'tiles' },
        tile('Members', null, members.source, memberRows, quorumHealth),
        tile('Nodes', 'nodes', nodes, nodeRows),
        tile('Workloads', 'workloads', anyWorkloads, workloadRows),
        tile('Pods', 'pods', workloads.pods, podRows),
      ),
      section(
        'Needs attention',
        unavailableOf(sources, namespace),
        pending && problems.length === 0
          ? unavailable(pending, 'objects')
          : problemTable.draw(problemColumns, problems),
      ),
      section(
        'Members of the store',
        members.source.error?.code === 403
          ? notice('Only administrators (the group system:masters) may see the members.')
          : (unavailable(members.source, 'the members') ?? memberTable.draw(MEMBER_COLUMNS, memberRows)),
      ),
      section(
        'Latest warnings',
        unavailable(warnings, 'events', namespace) ??
          warningTable.draw(eventColumns({ withObject: true }), warnings.rows),
      ),
    ];
  };
}

function totalHealth(rows) {
  const [bad, warning] = [BAD, WARNING].map((level) => rows.filter((row) => row.level === level).length);
  const parts = [bad && `${count(bad)} failing`, warning && `${count(warning)} with warnings`].filter(Boolean);
  if (parts.length > 0) return health(bad ? BAD : WARNING, parts.join(', '));
  return rows.length > 0 ? health(GOOD, 'All healthy') : health(IDLE, 'None');
}

function tile(title, page, source, rows, judge = totalHealth) {
  const missing = source.error?.code === 403 ? 'Not allowed' : 'Unknown';
  return h(
    page ? 'a' : 'div',
    { class: 'card tile', href: page && link(page) },
    h('span', { class: 'muted' }, title),
    h('b', {}, source.loaded ? count(rows.length) : '–'),
    badge(source.loaded ? judge(rows) : health(IDLE, source.error ? missing : 'Loading…')),
  );
}
