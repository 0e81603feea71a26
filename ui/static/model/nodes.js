// The state of nodes, and of the store's members.

import { quantity } from './format.js';
import { BAD, GOOD, WARNING, condition, health, identity } from './health.js';

const ROLE = 'node-role.kubernetes.io/';
const PROBLEMS = ['MemoryPressure', 'DiskPressure', 'PIDPressure', 'NetworkUnavailable'];

function nodeHealth(node) {
  const ready = condition(node, 'Ready');
  const cordoned = node.spec?.unschedulable ? ', cordoned' : '';
  if (ready?.status !== 'True') return health(BAD, `Not ready${cordoned}`, ready?.message);
  const problem = PROBLEMS.map((type) => condition(node, type)).find((found) => found?.status === 'True');
  if (problem) return health(WARNING, problem.type + cordoned, problem.message);
  return cordoned ? health(WARNING, 'Cordoned', 'New pods are not scheduled here.') : health(GOOD, 'Ready');
}

export function nodeRow(node) {
  const { allocatable = {}, nodeInfo } = node.status ?? {};
  const roles = Object.keys(node.metadata.labels ?? {}).filter((label) => label.startsWith(ROLE));
  return {
    ...identity('Node', node.metadata),
    ...nodeHealth(node),
    roles: roles.map((label) => label.slice(ROLE.length)).join(', '),
    version: nodeInfo?.kubeletVersion ?? '',
    allocatable: {
      cpu: quantity(allocatable.cpu),
      memory: quantity(allocatable.memory),
      pods: quantity(allocatable.pods),
    },
  };
}

export function memberRows(members) {
  return members.map((member) => {
    const leading = member.reachable ? 'Leader' : 'Last leader';
    const following = member.voter ? 'Voter' : 'Learner';
    const state = member.reachable ? health(GOOD, 'Reachable') : health(BAD, 'Unreachable', member.problem);
    return {
      ...member,
      ...state,
      key: member.id,
      type: 'Member',
      namespace: '',
      role: member.leader ? leading : following,
    };
  });
}

/** The store as a whole. */
export function quorumHealth(members) {
  const voters = members.filter((member) => member.voter);
  const spare = voters.filter((member) => member.reachable).length - (Math.floor(voters.length / 2) + 1);
  const leader = members.find((member) => member.leader && member.reachable);
  if (spare < 0) return health(BAD, 'No quorum: writes fail');
  if (!leader) return health(BAD, 'No leader');
  const level = members.every((member) => member.reachable) ? GOOD : WARNING;
  return health(level, `${leader.name} leads; ${spare || 'none'} may fail`);
}
