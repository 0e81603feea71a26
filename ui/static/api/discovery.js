// The resources that the server has, custom ones included.

import { typeName } from '../route.js';
import { ApiError, request } from './request.js';

const AGGREGATED = 'application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList';

let known = new Map();

/** Reads all types, each in its preferred version. */
export async function discover() {
  const lists = await Promise.all(['/api', '/apis'].map((path) => request(path, { accept: AGGREGATED })));
  const found = new Map();
  for (const { metadata, versions = [] } of lists.flatMap((list) => list.items ?? [])) {
    const group = metadata?.name ?? '';
    for (const { version, resources = [] } of versions) {
      const apiVersion = group ? `${group}/${version}` : version;
      for (const { resource, responseKind, scope, verbs } of resources) {
        if (!responseKind?.kind || !verbs?.includes('list')) continue;
        const { kind } = responseKind;
        const type = typeName(kind, apiVersion);
        if (!found.has(type))
          found.set(type, { type, kind, group, apiVersion, resource, namespaced: scope === 'Namespaced' });
      }
    }
  }
  known = found;
  return [...found.values()];
}

/** The type KIND or KIND.GROUP. */
export async function findType(type) {
  if (!known.has(type)) await discover();
  if (!known.has(type)) throw new ApiError(404, `This cluster has no resource of the kind ${type}.`);
  return known.get(type);
}
