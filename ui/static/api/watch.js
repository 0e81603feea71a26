// Collections of objects that follow the cluster, by list and watch.
//
// An object is reduced to a row as it arrives, so that 5,000 pods take little memory. Views share
// collections. A watch resumes where it ended; when the server has forgotten that revision (410),
// the list is read again, and the old rows stay until it is complete.

import { repeat } from './repeat.js';
import { ApiError, request, stream, withQuery } from './request.js';

const PAGE_SIZE = 500;
/** A collection outlives its last view by so long: the user may come back. */
const UNUSED_MS = 20_000;
/** For users and resources without `watch`. */
const LIST_EVERY_MS = 15_000;
const TABLE = 'application/json;as=Table;v=v1;g=meta.k8s.io';

// Over HTTP/1.1, as through `kubectl proxy`, a browser has six connections to a server. Lasting
// watches would take them all. The server checks a token at the start of a watch only.
const multiplexed = /^h[23]/.test(performance.getEntriesByType('navigation')[0]?.nextHopProtocol);
const WATCH_SECONDS = multiplexed ? 120 : 1;
const WATCH_PAUSE_MS = multiplexed ? 500 : 2000;

const open = new Map();

class Collection {
  /** Rows by namespace and name. */
  items = new Map();
  /** Of a table. */
  columns = [];
  loaded = false;
  error = null;
  /** Whether older rows were dropped. */
  truncated = false;
  listeners = new Set();
  #version = null;

  constructor(path, options) {
    this.path = path;
    this.options = options;
    const isOutage = (error) => error.code === 0 || (error.code >= 500 && this.loaded);
    this.stop = repeat(
      (signal, connected) => this.#step(signal, connected),
      (error) => this.#failed(error),
      isOutage,
    );
  }

  get rows() {
    return [...this.items.values()];
  }

  async #step(signal, connected) {
    if (this.#version === null) await this.#list(signal);
    if (this.#version !== null) {
      try {
        await this.#watch(signal, connected);
        return WATCH_PAUSE_MS;
      } catch (error) {
        if (error.code !== 403 && error.code !== 405) throw error;
        // Whether the right to list is gone too.
        await this.#list(signal);
        this.#version = null;
      }
    }
    connected();
    return LIST_EVERY_MS;
  }

  #failed(error) {
    // After a restart of the server, or while it has no quorum, the revision is still good.
    if (![0, 429, 503].includes(error.code)) this.#version = null;
    if (error.code === 403 || error.code === 404) Object.assign(this, { items: new Map(), loaded: false });
    if (!this.loaded) this.error = error;
    this.#notify();
  }

  async #list(signal) {
    const { table, fallback } = this.options;
    const items = new Map();
    let page = null;
    do {
      const path = withQuery(this.path, { limit: PAGE_SIZE, continue: page?.metadata.continue });
      page = await request(path, { signal, accept: table && TABLE }).catch((error) => {
        if (error.code !== 403 || !fallback) throw error;
        return this.#get(signal);
      });
      signal.throwIfAborted();
      for (const [key, entry] of this.#entries(page, page.items)) items.set(key, this.options.row(entry));
      this.#trim(items);
    } while (page.metadata?.continue);
    this.#version = page.metadata?.resourceVersion || null;
    Object.assign(this, { items, loaded: true, error: null });
    this.#notify();
  }

  /** One object as a list, for a user who may get but not list it. */
  async #get(signal) {
    try {
      return { items: [await request(this.options.fallback, { signal })] };
    } catch (error) {
      if (error.code === 404) return { items: [] };
      throw error;
    }
  }

  async #watch(signal, onOpen) {
    const path = withQuery(this.path, {
      watch: true,
      allowWatchBookmarks: true,
      resourceVersion: this.#version,
      timeoutSeconds: WATCH_SECONDS,
    });
    const options = { signal, onOpen, accept: this.options.table && TABLE, silenceMs: (WATCH_SECONDS + 10) * 1000 };
    await stream(path, options, (lines) => {
      const changes = lines.filter((line) => line && this.#apply(JSON.parse(line)));
      this.#trim(this.items);
      if (changes.length) this.#notify();
    });
  }

  /** Returns whether the event has changed a row. */
  #apply({ type, object }) {
    if (type === 'ERROR') throw new ApiError(object.code ?? 500, object.message);
    this.#version = object.metadata?.resourceVersion || this.#version;
    if (type === 'BOOKMARK') return false;
    for (const [key, entry] of this.#entries(object, [object])) {
      if (type === 'DELETED') this.items.delete(key);
      else this.items.set(key, this.options.row(entry));
    }
    return true;
  }

  /** The objects, or the rows of a table, with their keys. */
  #entries(body, objects) {
    const keyOf = ({ metadata }) => `${metadata.namespace ?? ''}/${metadata.name}`;
    if (!this.options.table) return (objects ?? []).map((object) => [keyOf(object), object]);
    if (body.columnDefinitions?.length) this.columns = body.columnDefinitions;
    return (body.rows ?? []).map((row) => [keyOf(row.object), row]);
  }

  #trim(items) {
    const { newest } = this.options;
    if (!newest || items.size <= newest) return;
    const oldest = [...items].sort(([, a], [, b]) => b.time - a.time).slice(newest);
    oldest.forEach(([key]) => items.delete(key));
    this.truncated = true;
  }

  #notify() {
    this.listeners.forEach((listener) => listener());
  }
}

/**
 * Follows the objects at a path. Options:
 * - row: a named function that reduces an object to what views need
 * - table: ask for the columns of `kubectl get`; `row` gets a row of that table
 * - newest: keep so many rows, by their `time`
 * - fallback: the path of the one object that the list selects
 * - transient: forget the rows with their last view
 */
export function subscribe(path, options, listener) {
  const key = `${options.row.name} ${path}`;
  if (!open.has(key)) open.set(key, new Collection(path, options));
  const collection = open.get(key);
  clearTimeout(collection.expiry);
  collection.listeners.add(listener);
  const unsubscribe = () => {
    collection.listeners.delete(listener);
    if (collection.listeners.size > 0) return;
    collection.expiry = setTimeout(() => close(key), options.transient || !multiplexed ? 0 : UNUSED_MS);
  };
  return { collection, unsubscribe };
}

function close(key) {
  const collection = open.get(key);
  clearTimeout(collection?.expiry);
  collection?.stop();
  open.delete(key);
}

/** Forgets everything: the next user may have other rights. */
export function closeAll() {
  [...open.keys()].forEach(close);
}
