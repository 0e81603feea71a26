// Objects of any kind: what is hidden of them, and what they select.

export const LAST_APPLIED = 'kubectl.kubernetes.io/last-applied-configuration';
export const HIDDEN = '(hidden)';

/** A Secret without its values. Tools such as kubectl copy them into annotations. */
export function withoutValues(secret) {
  const hide = (map, hides) =>
    map && Object.fromEntries(Object.entries(map).map(([key, value]) => [key, hides(key) ? HIDDEN : value]));
  const annotations = hide(secret.metadata.annotations, (key) => !key.startsWith('kubernetes.io/service-account.'));
  return { ...secret, metadata: { ...secret.metadata, annotations }, data: hide(secret.data, () => true) };
}

/** The text of a Secret's value; Base64 if it is not text. */
export function decodeValue(base64) {
  try {
    const raw = Uint8Array.from(atob(base64), (character) => character.charCodeAt(0));
    return new TextDecoder('utf-8', { fatal: true }).decode(raw);
  } catch {
    return `Base64: ${base64}`;
  }
}

/** A label selector as a query has it. */
export function selectorText({ matchLabels = {}, matchExpressions = [] }) {
  const expression = ({ key, operator, values }) =>
    ({ Exists: key, DoesNotExist: `!${key}` })[operator] ?? `${key} ${operator.toLowerCase()} (${values.join(',')})`;
  return [
    ...Object.entries(matchLabels).map(([key, value]) => `${key}=${value}`),
    ...matchExpressions.map(expression),
  ].join(',');
}

/** The paths of the fields that a manager owns, down to `depth` levels. */
export function ownedPaths(fields, depth, prefix = '') {
  const names = Object.keys(fields ?? {}).filter((key) => key.startsWith('f:'));
  if (depth === 0 || names.length === 0) return prefix ? [prefix] : [];
  return names.flatMap((key) => ownedPaths(fields[key], depth - 1, `${prefix}${prefix && '.'}${key.slice(2)}`));
}
