// How well an object is, and what rows of all kinds have in common.

export const IDLE = 0;
export const GOOD = 1;
export const WARNING = 2;
export const BAD = 3;

const DETAIL_MAX = 500;

/** A level, a word for it, and the explanation if there is one. */
export function health(level, status, detail = '') {
  return { level, status, detail: detail.length > DETAIL_MAX ? `${detail.slice(0, DETAIL_MAX)}…` : detail };
}

export function condition(object, type) {
  return object.status?.conditions?.find((found) => found.type === type);
}

export function identity(type, { namespace = '', name, creationTimestamp }) {
  return { key: `${type}/${namespace}/${name}`, type, namespace, name, created: Date.parse(creationTimestamp) };
}

export function compare(a, b) {
  return a < b ? -1 : Number(a > b);
}

export function worstFirst(a, b) {
  return (b.level ?? 0) - (a.level ?? 0) || compare(a.namespace, b.namespace) || compare(a.name, b.name);
}
