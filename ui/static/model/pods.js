// The state of a pod.

import { typeName } from '../route.js';
import { BAD, GOOD, IDLE, WARNING, condition, health, identity } from './health.js';

const STARTING = ['ContainerCreating', 'PodInitializing'];

export function containerHealth({ state = {}, lastState = {}, ready } = {}) {
  const { waiting, terminated, running } = state;
  const exit = ({ exitCode, reason, message }) =>
    `exited with code ${exitCode}${reason && reason !== 'Error' ? ` (${reason})` : ''}${message ? `: ${message}` : ''}`;
  if (terminated?.exitCode === 0) return health(IDLE, 'Completed');
  if (terminated) return health(BAD, terminated.reason || 'Error', exit(terminated));
  if (running) return ready ? health(GOOD, 'Running') : health(WARNING, 'Not ready');
  if (!waiting?.reason || STARTING.includes(waiting.reason))
    return health(WARNING, waiting?.reason || 'Pending', waiting?.message);
  const crashed = waiting.reason === 'CrashLoopBackOff' && lastState.terminated;
  return health(BAD, waiting.reason, crashed ? exit(crashed) : waiting.message);
}

function brokenContainer({ initContainerStatuses = [], containerStatuses = [] }) {
  for (const container of [...initContainerStatuses, ...containerStatuses]) {
    const { level, status, detail } = containerHealth(container);
    const prefix = initContainerStatuses.includes(container) ? 'Init:' : '';
    if (level === BAD) return health(BAD, prefix + status, `container ${container.name}${detail && ': '}${detail}`);
  }
  return null;
}

function podHealth(pod) {
  const { status = {} } = pod;
  if (pod.metadata.deletionTimestamp) return health(WARNING, 'Terminating');
  if (status.phase === 'Succeeded') return health(IDLE, 'Completed');
  if (status.phase === 'Failed' && status.reason) return health(BAD, status.reason, status.message);
  const scheduled = condition(pod, 'PodScheduled');
  if (scheduled?.status === 'False') {
    return health(
      scheduled.reason === 'SchedulingGated' ? WARNING : BAD,
      scheduled.reason || 'Pending',
      scheduled.message,
    );
  }
  const broken = brokenContainer(status);
  if (broken) return broken;
  if (status.phase === 'Failed') return health(BAD, 'Failed', status.message);
  if (status.phase !== 'Running') return health(WARNING, status.phase ?? 'Pending');
  const ready = condition(pod, 'Ready');
  return ready?.status === 'True' ? health(GOOD, 'Running') : health(WARNING, 'Not ready', ready?.message);
}

/** The key of the row of an object's controller. A ReplicaSet stands for its Deployment. */
export function ownerKey({ namespace, labels, ownerReferences }) {
  const owner = ownerReferences?.find((reference) => reference.controller);
  if (!owner) return '';
  const hash = `-${labels?.['pod-template-hash']}`;
  if (owner.kind === 'ReplicaSet' && owner.name.endsWith(hash)) {
    return `Deployment.apps/${namespace}/${owner.name.slice(0, -hash.length)}`;
  }
  return `${typeName(owner.kind, owner.apiVersion)}/${namespace}/${owner.name}`;
}

export function podRow(pod) {
  const containers = pod.status?.containerStatuses ?? [];
  const all = [...(pod.status?.initContainerStatuses ?? []), ...containers];
  return {
    ...identity('Pod', pod.metadata),
    ...podHealth(pod),
    ready: containers.filter((container) => container.ready).length,
    wanted: pod.spec.containers.length,
    restarts: all.reduce((sum, container) => sum + (container.restartCount ?? 0), 0),
    node: pod.spec.nodeName ?? '',
    owner: ownerKey(pod.metadata),
    ended: pod.status?.phase === 'Succeeded' || pod.status?.phase === 'Failed',
  };
}
