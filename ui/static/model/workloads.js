// The state of workloads, and which of their pods explains it.

import { BAD, GOOD, IDLE, WARNING, condition, health, identity } from './health.js';
import { ownerKey } from './pods.js';

function replicas(ready = 0, wanted = 0, outdated = 0) {
  const state = () => {
    if (wanted === 0) return health(IDLE, 'No replicas');
    if (ready === 0) return health(BAD, 'Unavailable');
    if (ready < wanted) return health(WARNING, 'Degraded');
    return outdated > 0
      ? health(WARNING, 'Updating', `${outdated} of ${wanted} pods are not updated yet`)
      : health(GOOD, 'Ready');
  };
  return { ready, wanted, ...state() };
}

function deploymentRow(deployment) {
  const { metadata, spec, status = {} } = deployment;
  const outdated = spec.paused ? 0 : spec.replicas - (status.updatedReplicas ?? 0);
  const row = { ...identity('Deployment.apps', metadata), ...replicas(status.readyReplicas, spec.replicas, outdated) };
  const [failure, progress] = ['ReplicaFailure', 'Progressing'].map((type) => condition(deployment, type));
  if (failure?.status === 'True') return { ...row, ...health(BAD, 'Cannot create pods', failure.message) };
  if (progress?.status === 'False') return { ...row, ...health(BAD, 'Rollout stalled', progress.message) };
  return spec.paused && row.level === GOOD ? { ...row, status: 'Paused' } : row;
}

function statefulSetRow({ metadata, spec, status = {} }) {
  const { type, rollingUpdate } = spec.updateStrategy ?? {};
  const outdated =
    type === 'OnDelete' ? 0 : spec.replicas - (rollingUpdate?.partition ?? 0) - (status.updatedReplicas ?? 0);
  return { ...identity('StatefulSet.apps', metadata), ...replicas(status.readyReplicas, spec.replicas, outdated) };
}

function daemonSetRow({ metadata, spec, status = {} }) {
  const wanted = status.desiredNumberScheduled;
  const outdated = spec.updateStrategy?.type === 'OnDelete' ? 0 : wanted - (status.updatedNumberScheduled ?? 0);
  return { ...identity('DaemonSet.apps', metadata), ...replicas(status.numberReady, wanted, outdated) };
}

function jobRow(job) {
  const { metadata, spec, status = {} } = job;
  const state = () => {
    const failed = condition(job, 'Failed');
    if (failed?.status === 'True') return health(BAD, 'Failed', failed.message || failed.reason);
    if (condition(job, 'Complete')?.status === 'True') return health(IDLE, 'Complete');
    return spec.suspend ? health(IDLE, 'Suspended') : health(GOOD, 'Running');
  };
  const progress = { ready: status.succeeded ?? 0, wanted: spec.completions ?? 1 };
  return { ...identity('Job.batch', metadata), ...state(), ...progress, owner: ownerKey(metadata) };
}

function cronJobRow({ metadata, spec }) {
  const state = spec.suspend ? health(IDLE, 'Suspended') : health(GOOD, 'Scheduled', spec.schedule);
  return { ...identity('CronJob.batch', metadata), ...state };
}

export const WORKLOADS = [
  { type: 'Deployment.apps', apiVersion: 'apps/v1', resource: 'deployments', row: deploymentRow },
  { type: 'StatefulSet.apps', apiVersion: 'apps/v1', resource: 'statefulsets', row: statefulSetRow },
  { type: 'DaemonSet.apps', apiVersion: 'apps/v1', resource: 'daemonsets', row: daemonSetRow },
  { type: 'Job.batch', apiVersion: 'batch/v1', resource: 'jobs', row: jobRow },
  { type: 'CronJob.batch', apiVersion: 'batch/v1', resource: 'cronjobs', row: cronJobRow },
];

/** For each owner, the row that no other one beats. */
function byOwner(rows, beats) {
  const best = new Map();
  for (const row of rows) {
    if (row.owner && (!best.has(row.owner) || beats(row, best.get(row.owner)))) best.set(row.owner, row);
  }
  return best;
}

/** Adds to workloads what their worst pod or last Job says. Pods that have ended explain nothing. */
export function withCauses(workloads, pods) {
  const worstPods = byOwner(
    pods.filter((pod) => pod.level >= WARNING && !pod.ended),
    (a, b) => a.level > b.level,
  );
  const lastJobs = byOwner(
    workloads.filter((row) => row.owner?.startsWith('CronJob.batch/')),
    (a, b) => a.created > b.created,
  );
  return workloads.map((row) => {
    const [pod, job] = [worstPods.get(row.key), lastJobs.get(row.key)];
    if (row.level === IDLE) return row;
    if (job?.level === BAD) return { ...row, ...health(BAD, 'Last job failed', job.detail), cause: job };
    const hasLaterJob = (lastJobs.get(row.owner) ?? row) !== row;
    if (row.level === BAD && hasLaterJob) return { ...row, level: IDLE };
    if (!pod || (row.level === GOOD && pod.level < BAD)) return row;
    const detail = `${pod.status}${pod.detail && ', '}${pod.detail}`;
    return {
      ...row,
      ...health(Math.max(row.level, pod.level), row.level === GOOD ? 'Pod failing' : row.status, detail),
      cause: pod,
    };
  });
}
