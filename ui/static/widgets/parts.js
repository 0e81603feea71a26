// Small pieces that many views show.

import { span } from '../model/format.js';
import { objectLink } from '../route.js';
import { h } from './dom.js';

export const LEVEL_CLASSES = ['idle', 'good', 'warning', 'bad'];

/** A status as a word, with a colour and a shape. */
export function badge({ level, status }) {
  return h('span', { class: `badge ${LEVEL_CLASSES[level]}` }, status);
}

export function age(time) {
  if (!Number.isFinite(time)) return '';
  const text = new Date(time).toISOString();
  return h('time', { datetime: text, title: text }, span(Date.now() - time));
}

export function kindOf(type) {
  return type.split('.')[0];
}

export function nameLink(object) {
  return h('a', { href: objectLink(object) }, object.name);
}

/** What is wrong, and the object that says so. */
export function explanation({ detail, cause }) {
  return [cause && [nameLink(cause), ': '], detail];
}

/** A share as a bar and in words. */
export function usage(label, used, total, text) {
  if (!Number.isFinite(used) || !(total > 0)) return h('span', { class: 'muted' }, 'unknown');
  const share = used / total;
  return h(
    'div',
    { class: 'usage' },
    h('span', {}, h('b', {}, `${Math.round(share * 100)}%`), ' ', h('span', { class: 'muted' }, text)),
    h('meter', { 'aria-label': label, value: share, low: 0.75, high: 0.9, optimum: 0 }),
  );
}

export function heading(title, note) {
  return h('div', { class: 'heading' }, h('h1', {}, title), note && h('p', { class: 'muted' }, note));
}

export function where(namespace) {
  return namespace ? `in the namespace ${namespace}` : 'in all namespaces';
}

export function section(title, ...children) {
  return h('section', { 'data-key': title, 'aria-label': title }, h('h2', {}, title), children);
}

export function notice(...text) {
  return h('p', { class: 'notice' }, text);
}

export function checkbox(label, checked, set) {
  return h(
    'label',
    { class: 'check' },
    h('input', { type: 'checkbox', checked, onchange: (event) => set(event.target.checked) }),
    label,
  );
}

/** Why a source has nothing to show; null if it has. `namespace` is absent for cluster-wide data. */
export function unavailable(source, what, namespace) {
  if (source.loaded) return null;
  if (!source.error) return h('p', { class: 'notice loading' }, `Loading ${what}…`);
  if (source.error.code !== 403) return notice(`Cannot read ${what}: ${source.error.message}`);
  if (namespace === undefined) return notice(`You may not see ${what}.`);
  return notice(
    `You may not see ${what} ${where(namespace)}. Choose a namespace in which you have rights, at the top of the page.`,
  );
}

/** The same for several sources, given as [what, source]; refusals share one sentence. */
export function unavailableOf(sources, namespace) {
  const missing = sources.filter(([, source]) => source.error && !source.loaded);
  const refused = missing.filter(([, source]) => source.error.code === 403);
  const failed = missing.find(([, source]) => source.error.code !== 403);
  const names = refused.map(([what]) => what).join(', ');
  const partly = refused.length < sources.length;
  return h(
    'div',
    {},
    names &&
      (partly
        ? notice(`Not shown, because you may not see them ${where(namespace)}: ${names}.`)
        : unavailable(refused[0][1], 'workloads', namespace)),
    failed && unavailable(failed[1], failed[0], namespace),
  );
}
