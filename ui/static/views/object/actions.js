// The few changes that the page makes. Each is offered only if the server would allow it.

import { allows } from '../../api/access.js';
import { request, withQuery } from '../../api/request.js';
import { confirm } from '../../widgets/dialog.js';
import { h } from '../../widgets/dom.js';

function merge(path, body) {
  return request(withQuery(path, { fieldManager: 'kontiki-ui' }), {
    method: 'PATCH',
    type: 'application/merge-patch+json',
    body,
  });
}

function scale({ path, name }, { spec }) {
  const replicas = h('input', { type: 'number', min: 0, max: 2 ** 31 - 1, required: true, value: spec.replicas });
  return {
    text: `It has ${spec.replicas} now. An autoscaler or the next apply may change the number again.`,
    field: h('label', { class: 'field' }, 'Replicas', replicas),
    async run() {
      await merge(`${path}/scale`, { spec: { replicas: replicas.valueAsNumber } });
      return `Scaled ${name} to ${replicas.valueAsNumber}.`;
    },
  };
}

function restart({ path, name }) {
  return {
    text: 'All its pods are replaced, as its update strategy says.',
    async run() {
      const annotations = { 'kubectl.kubernetes.io/restartedAt': new Date().toISOString() };
      await merge(path, { spec: { template: { metadata: { annotations } } } });
      return `Restarting ${name}.`;
    },
  };
}

function remove({ path, name }, { metadata }) {
  const replaced = metadata.ownerReferences?.some((owner) => owner.controller);
  return {
    text: replaced
      ? 'Its containers are stopped. Its controller may create a new pod.'
      : 'Its containers are stopped. It has no controller: nothing replaces it.',
    dangerous: true,
    async run() {
      // Not a later pod of the same name.
      await request(path, {
        method: 'DELETE',
        body: {
          apiVersion: 'v1',
          kind: 'DeleteOptions',
          preconditions: { uid: metadata.uid },
          propagationPolicy: 'Background',
        },
      });
      return `Deleting ${name}.`;
    },
  };
}

function cordon(unschedulable) {
  return ({ path, name }) => ({
    text: unschedulable
      ? 'No new pods are scheduled to it. Its pods keep running.'
      : 'New pods are scheduled to it again.',
    async run() {
      await merge(path, { spec: { unschedulable } });
      return `${unschedulable ? 'Cordoned' : 'Uncordoned'} ${name}.`;
    },
  });
}

const ACTIONS = [
  {
    title: 'Scale',
    types: ['Deployment.apps', 'StatefulSet.apps', 'ReplicaSet.apps'],
    verb: 'patch',
    subresource: 'scale',
    ask: scale,
  },
  {
    title: 'Restart',
    types: ['Deployment.apps', 'StatefulSet.apps', 'DaemonSet.apps'],
    verb: 'patch',
    ask: restart,
    when: ({ spec }) => !spec.paused,
  },
  { title: 'Delete', types: ['Pod'], verb: 'delete', ask: remove },
  { title: 'Cordon', types: ['Node'], verb: 'patch', ask: cordon(true), when: ({ spec }) => !spec?.unschedulable },
  { title: 'Uncordon', types: ['Node'], verb: 'patch', ask: cordon(false), when: ({ spec }) => spec?.unschedulable },
];

export function actions(scope, target) {
  const { type, kind, group, resource, namespace, name } = target;
  const offered = ACTIONS.filter(({ types }) => types.includes(type));
  const reviews = scope.load(() =>
    Promise.all(
      offered.map(({ verb, subresource }) => allows({ verb, group, resource, subresource, namespace, name })),
    ),
  );
  return (object) => {
    if (reviews.loaded && offered.length > 0 && !reviews.value.includes(true))
      return h('span', { class: 'muted' }, 'Read-only for you');
    return offered
      .filter(({ when }, index) => reviews.value?.[index] && (!when || when(object)))
      .map(({ title, ask }) => {
        const question = `${title} the ${kind} ${namespace && `${namespace}/`}${name}?`;
        return h('button', { onclick: () => confirm({ title: question, verb: title, ...ask(target, object) }) }, title);
      });
  };
}
