// What matters of an object: facts, containers, data, conditions and its pods.

import { fieldsEqual, watchPods } from '../../api/cluster.js';
import { copies } from '../../model/copies.js';
import { bytes } from '../../model/format.js';
import { HIDDEN, LAST_APPLIED, decodeValue, selectorText, volumeData, withoutValues } from '../../model/objects.js';
import { containerHealth } from '../../model/pods.js';
import { typeName } from '../../route.js';
import { STATUS, podColumns } from '../../widgets/columns.js';
import { h } from '../../widgets/dom.js';
import { age, nameLink, section, unavailable } from '../../widgets/parts.js';
import { Table } from '../../widgets/table.js';

const SELECTING = ['Deployment.apps', 'StatefulSet.apps', 'DaemonSet.apps', 'ReplicaSet.apps', 'Job.batch'];
const asListed = () => 0;

const CONDITION_COLUMNS = [
  { title: 'Type', style: 'name', cell: (row) => row.type },
  { title: 'Status', cell: (row) => row.status },
  {
    title: 'Reason',
    style: 'text',
    cell: (row) => [row.reason, row.message && h('div', { class: 'detail' }, row.message)],
  },
  { title: 'Since', style: 'number minor', cell: (row) => age(Date.parse(row.lastTransitionTime)) },
];

const amounts = (map = {}) =>
  Object.entries(map)
    .map(([name, amount]) => `${name} ${amount}`)
    .join(', ');

const CONTAINER_COLUMNS = [
  {
    title: 'Name',
    style: 'name',
    cell: (row) => [row.name, h('div', { class: 'detail' }, row.init && 'init, ', row.image)],
  },
  { title: 'Status', style: 'text', cell: STATUS.cell },
  { title: 'Restarts', style: 'number', cell: (row) => row.restarts },
  { title: 'Requests', style: 'minor wraps', cell: (row) => amounts(row.resources?.requests) },
  { title: 'Limits', style: 'minor wraps', cell: (row) => amounts(row.resources?.limits) },
];

export function summary(scope, target) {
  const conditionTable = new Table(scope, { label: 'Conditions', order: asListed });
  const containerTable = new Table(scope, { label: 'Containers', order: asListed });
  const drawPods = selectedPods(scope, target);
  const drawData = data(scope, target);
  return (object) => {
    const listed = object.status?.conditions;
    const conditions = (Array.isArray(listed) ? listed : []).map((found, index) => ({ ...found, key: index }));
    return [
      facts(target, target.type === 'Secret' ? withoutValues(object) : object),
      target.type === 'Pod' && section('Containers', containerTable.draw(CONTAINER_COLUMNS, containerRows(object))),
      drawData(object),
      drawPods(object),
      conditions.length > 0 && section('Conditions', conditionTable.draw(CONDITION_COLUMNS, conditions)),
    ];
  };
}

function containerRows({ spec, status = {} }) {
  const statuses = [...(status.initContainerStatuses ?? []), ...(status.containerStatuses ?? [])];
  return [...(spec.initContainers ?? []), ...spec.containers].map((container) => {
    const found = statuses.find(({ name }) => name === container.name);
    const init = !spec.containers.includes(container);
    return { ...container, ...containerHealth(found), key: container.name, init, restarts: found?.restartCount ?? 0 };
  });
}

const chips = (texts) => texts.length > 0 && texts.map((text) => h('span', { class: 'chip' }, text));
const shortened = (text) => (text.length > 300 ? `${text.slice(0, 300)}…` : text);
const pairs = (map = {}) =>
  Object.entries(map)
    .filter(([key]) => key !== LAST_APPLIED)
    .map(([key, value]) => shortened(`${key}=${value}`));

function factsOfKind(type, { metadata, spec = {}, status = {}, type: secretType }) {
  if (SELECTING.includes(type))
    return { Images: chips(spec.template?.spec?.containers.map(({ image }) => image) ?? []) };
  switch (type) {
    case 'Pod':
      return {
        Node: spec.nodeName && nameLink({ type: 'Node', name: spec.nodeName }),
        Addresses: status.podIPs?.map(({ ip }) => ip).join(', '),
        'Service account': spec.serviceAccountName,
      };
    case 'Node':
      return {
        Addresses: status.addresses?.map(({ address }) => address).join(', '),
        Allocatable: amounts(status.allocatable),
        System: ['osImage', 'kernelVersion', 'containerRuntimeVersion']
          .map((key) => status.nodeInfo?.[key])
          .filter(Boolean)
          .join(', '),
        Taints: chips(
          (spec.taints ?? []).map(({ key, value, effect }) => `${key}${value ? `=${value}` : ''}:${effect}`),
        ),
      };
    case 'Service':
      return {
        Type: spec.type,
        Addresses: spec.clusterIPs?.join(', '),
        Ports: chips(
          (spec.ports ?? []).map(({ port, protocol, targetPort }) => `${port}/${protocol} to ${targetPort}`),
        ),
      };
    case 'PersistentVolumeClaim':
      return { Volume: spec.volumeName && nameLink({ type: 'PersistentVolume', name: spec.volumeName }) };
    case 'PersistentVolume': {
      const { backedUp, activity } = volumeData(metadata);
      return {
        'Last backup': backedUp ? [age(backedUp), ' ago'] : 'none',
        Copies: copies(metadata),
        Activity: activity,
      };
    }
    case 'CronJob.batch':
      return { Schedule: spec.schedule, 'Last scheduled': status.lastScheduleTime };
    case 'Secret':
      return { Type: secretType };
    default:
      return {};
  }
}

function facts({ type, namespace }, object) {
  const {
    creationTimestamp,
    deletionTimestamp,
    ownerReferences = [],
    finalizers = [],
    labels,
    annotations,
  } = object.metadata;
  const owner = ({ kind, apiVersion, name }) =>
    h('div', {}, `${kind} `, nameLink({ type: typeName(kind, apiVersion), namespace, name }));
  const all = {
    Created: creationTimestamp && [age(Date.parse(creationTimestamp)), ` ago, ${creationTimestamp}`],
    Deleted: deletionTimestamp,
    Owners: ownerReferences.length > 0 && ownerReferences.map(owner),
    ...factsOfKind(type, object),
    Labels: chips(pairs(labels)),
    Annotations: chips(pairs(annotations)),
    Finalizers: chips(finalizers),
  };
  return h(
    'dl',
    { class: 'card facts' },
    Object.entries(all).map(([title, value]) => value && [h('dt', {}, title), h('dd', {}, value)]),
  );
}

/** The values of a ConfigMap, and those of a Secret that the user has asked for. */
function data(scope, { type }) {
  const shown = new Set();
  const secretValue = (key, value) => {
    const onclick = () => {
      if (!shown.delete(key)) shown.add(key);
      scope.render();
    };
    const verb = shown.has(key) ? 'Hide' : 'Show';
    const size = bytes(Math.floor(value.replace(/=+$/, '').length * 0.75));
    return [
      h('button', { onclick, 'aria-label': `${verb} ${key}` }, verb),
      shown.has(key) ? h('pre', {}, decodeValue(value)) : h('span', { class: 'muted' }, ` ${HIDDEN} ${size}`),
    ];
  };
  return (object) => {
    const entries = type === 'Secret' || type === 'ConfigMap' ? Object.entries(object.data ?? {}) : [];
    const entry = ([key, value]) => [
      h('dt', {}, key),
      h('dd', {}, type === 'Secret' ? secretValue(key, value ?? '') : h('pre', {}, value)),
    ];
    return entries.length > 0 && section('Data', h('dl', { class: 'card facts' }, entries.map(entry)));
  };
}

function podSelector({ type, name }, { spec = {} }) {
  if (type === 'Node') return { fieldSelector: fieldsEqual({ 'spec.nodeName': name }) };
  if (!spec?.selector || (type !== 'Service' && !SELECTING.includes(type))) return null;
  const labelSelector = selectorText(type === 'Service' ? { matchLabels: spec.selector } : spec.selector);
  return labelSelector && { labelSelector };
}

function selectedPods(scope, target) {
  const table = new Table(scope, { label: 'Pods', pageSize: 20, empty: 'No pods.' });
  let watched = null;
  return (object) => {
    const selector = podSelector(target, object);
    if (!selector) return null;
    // The selector of a Service may change.
    if (watched?.selector !== JSON.stringify(selector)) {
      watched?.part.close();
      const part = scope.part();
      watched = { selector: JSON.stringify(selector), part, pods: watchPods(part, target.namespace, selector) };
    }
    return section(
      'Pods',
      unavailable(watched.pods, 'its pods') ?? table.draw(podColumns(target.namespace), watched.pods.rows),
    );
  };
}
