// Builds elements, and changes the page to match them. Strings become text nodes, never markup.

import { printable } from '../model/format.js';

const HANDLERS = ['onclick', 'onchange', 'oninput', 'onsubmit', 'onscroll'];

/** An absent child is an empty text, so that its siblings keep their places. */
function toNodes(children) {
  return [children]
    .flat(Infinity)
    .map((child) => (child instanceof Node ? child : new Text(child || child === 0 ? printable(String(child)) : '')));
}

/** An element. Attributes that are false or absent are left out. */
export function h(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (HANDLERS.includes(name)) element[name] = value;
    else if (value !== false && value != null) element.setAttribute(name, value === true ? '' : value);
  }
  for (const node of toNodes(children)) element.append(node);
  return element;
}

/**
 * Changes the children of `parent` in place, so that focus, selection and scrolling stay. Nodes are
 * matched by `data-key`, else by position. The children of an element with `data-own` are left alone.
 */
export function patch(parent, children) {
  const keyOf = (node) => node?.dataset?.key;
  const nodes = toNodes(children);
  const wanted = new Set(nodes.map(keyOf));
  const keyed = new Map();
  const unkeyed = [];
  for (const old of [...parent.childNodes]) {
    if (keyOf(old) === undefined) unkeyed.push(old);
    else if (wanted.has(keyOf(old)) && !keyed.has(keyOf(old))) keyed.set(keyOf(old), old);
    else old.remove();
  }
  let position = 0;
  const placed = nodes.map((node) => {
    const old = keyOf(node) === undefined ? unkeyed[position++] : keyed.get(keyOf(node));
    keyed.delete(keyOf(node));
    if (old?.nodeName === node.nodeName) return update(old, node);
    old?.remove();
    return node;
  });
  unkeyed.slice(position).forEach((old) => old.remove());
  place(parent, placed);
}

function place(parent, nodes) {
  const focused = document.activeElement;
  let next = parent.firstChild;
  for (const node of nodes) {
    if (node === next) next = next.nextSibling;
    else parent.insertBefore(node, next);
  }
  // A moved element loses the focus.
  if (focused !== document.activeElement && focused?.isConnected) focused.focus({ preventScroll: true });
}

function update(old, node) {
  if (node instanceof Text) {
    if (old.data !== node.data) old.data = node.data;
    return old;
  }
  for (const name of old.getAttributeNames()) {
    // Whether details are open is the user's choice.
    if (!node.hasAttribute(name) && name !== 'open') old.removeAttribute(name);
  }
  for (const { name, value } of node.attributes) {
    if (old.getAttribute(name) !== value) old.setAttribute(name, value);
  }
  for (const name of HANDLERS) if (old[name] !== node[name]) old[name] = node[name];
  // Read first: an option that moves changes the selection.
  const chosen = node instanceof HTMLSelectElement ? node.value : null;
  if (!node.hasAttribute('data-own')) patch(old, [...node.childNodes]);
  if (chosen !== null && old.value !== chosen) old.value = chosen;
  return old;
}
