// The life of a view: what it reads, when it is drawn, and what ends with it.
//
// A view is a function (scope, route) that starts its reads and returns a function that draws.

import { repeat } from './api/repeat.js';
import { request } from './api/request.js';
import { subscribe } from './api/watch.js';
import { patch } from './widgets/dom.js';

/** The shortest time between two drawings for changed data; more if drawing is slow. */
const DRAW_EVERY_MS = 100;
/** Ages are drawn again so often. */
const TICK_MS = 10_000;
const NEVER_MS = 2 ** 31 - 1;

/** Reads that end together. Each is a source: { loaded, error } and its data. */
class Reads {
  #closers = new Set();

  constructor(changed) {
    this.changed = changed;
  }

  /** A collection that follows the cluster. */
  watch(path, options) {
    const { collection, unsubscribe } = subscribe(path, options, this.changed);
    this.defer(unsubscribe);
    return collection;
  }

  /** The `value` at a path that cannot be watched. */
  poll(path, everyMs) {
    return this.#read((signal) => request(path, { signal }), everyMs);
  }

  /** The `value` of `get`, passed through `then`. It is tried until it succeeds. */
  load(get, then = (value) => value) {
    const source = this.#read(async (signal) => {
      if (source.loaded) return source.value;
      const value = await get();
      signal.throwIfAborted();
      return then(value);
    }, NEVER_MS);
    return source;
  }

  #read(get, pauseMs) {
    const source = { value: null, loaded: false, error: null };
    const step = async (signal, connected) => {
      // Not before the caller has the source.
      await null;
      Object.assign(source, { value: await get(signal), loaded: true, error: null });
      connected();
      this.changed();
      return pauseMs;
    };
    this.repeat(step, (error) => {
      Object.assign(source, { value: null, loaded: false, error });
      this.changed();
    });
    return source;
  }

  repeat(step, onError) {
    this.defer(repeat(step, onError));
  }

  /** Reads that may also be closed earlier. */
  part() {
    const part = new Reads(this.changed);
    const close = () => part.close();
    this.defer(close);
    part.defer(() => this.#closers.delete(close));
    return part;
  }

  defer(closer) {
    this.#closers.add(closer);
  }

  close() {
    this.#closers.forEach((closer) => closer());
    this.#closers.clear();
  }
}

export class Scope extends Reads {
  #root;
  #draw;
  #timer = null;
  #drawAfter = 0;
  #closed = false;

  constructor(root, view, route) {
    super(() => this.#drawSoon());
    this.#root = root;
    this.route = route;
    this.#draw = view(this, route);
    this.repeat(async () => {
      this.changed();
      return TICK_MS;
    });
    this.render();
    // The first data is not kept waiting.
    this.#drawAfter = 0;
  }

  #drawSoon() {
    if (this.#timer !== null || this.#closed || document.hidden) return;
    this.#timer = setTimeout(() => this.render(), this.#drawAfter - performance.now());
  }

  /** Draws now. */
  render() {
    clearTimeout(this.#timer);
    this.#timer = null;
    if (this.#closed) return;
    const began = performance.now();
    patch(this.#root, this.#draw());
    const heading = this.#root.querySelector('h1')?.textContent;
    if (heading) document.title = `${heading} · Kontiki`;
    // Drawing takes at most a tenth of the time, however fast the cluster changes.
    const now = performance.now();
    this.#drawAfter = now + Math.min(2000, Math.max(DRAW_EVERY_MS, 9 * (now - began)));
  }

  close() {
    this.#closed = true;
    clearTimeout(this.#timer);
    super.close();
  }
}
