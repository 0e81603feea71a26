// Objects of any kind: what is hidden of them, and what they select.

import { bytes, span } from './format.js';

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

/** Of a PersistentVolume: the time of its last backup, or NaN, and the work on its data. */
export function volumeData({ annotations = {} }) {
  const read = (key) => {
    try {
      return JSON.parse(annotations[`kontiki.dev/${key}`]) ?? {};
    } catch {
      return {};
    }
  };
  const { name, progress, secondsLeft, error } = read('volume-progress');
  const left = secondsLeft ? `, ${span(secondsLeft * 1000)} left` : '';
  const state = error ?? (progress && `${bytes(progress.done)} of ${bytes(progress.total)}${left}`);
  return { backedUp: Date.parse(read('last-backup').time), activity: state ? `${name}: ${state}` : '' };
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
