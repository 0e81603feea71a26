// Requests to the API. Each has a deadline, and fails with an ApiError.

import { LineSplitter } from '../model/lines.js';
import { session } from './session.js';

const TIMEOUT_MS = 30_000;

export class ApiError extends Error {
  /** `code` is the HTTP status, or 0 if there was no response. */
  constructor(code, message) {
    super(message);
    this.code = code;
  }
}

const noAnswer = () => new ApiError(0, 'The server does not answer.');
const failed = () => Promise.reject(noAnswer());

/** The path of a resource's objects, in one namespace or in all. */
export function pathOf(apiVersion, resource, namespace, name) {
  const parts = [...(namespace ? ['namespaces', namespace] : []), resource, ...(name ? [name] : [])];
  return `/${apiVersion.includes('/') ? 'apis' : 'api'}/${apiVersion}/${parts.map(encodeURIComponent).join('/')}`;
}

/** Adds the parameters that are set. */
export function withQuery(path, parameters) {
  const query = String(new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)));
  return query ? `${path}${path.includes('?') ? '&' : '?'}${query}` : path;
}

/** Runs `work` with a signal that aborts with `outer`, or after `ms` without a call of `alive`. */
async function withDeadline(outer, ms, work) {
  const controller = new AbortController();
  const abort = () => controller.abort();
  let timer;
  const alive = () => {
    clearTimeout(timer);
    timer = setTimeout(abort, ms);
  };
  outer?.addEventListener('abort', abort);
  if (outer?.aborted) abort();
  alive();
  try {
    return await work(controller.signal, alive);
  } catch (error) {
    abort();
    throw error;
  } finally {
    clearTimeout(timer);
    outer?.removeEventListener('abort', abort);
  }
}

async function send(path, { method, body, type = 'application/json', accept = 'application/json' }, signal) {
  const { token } = session;
  const headers = { Accept: accept };
  if (token) headers.Authorization = `Bearer ${token}`;
  if (body) headers['Content-Type'] = type;
  const response = await fetch(path, {
    method,
    headers,
    signal,
    body: body && JSON.stringify(body),
    cache: 'no-store',
    redirect: 'error',
  }).catch(failed);
  if (response.ok) return response;
  const status = await response.json().catch(() => null);
  if (response.status === 401 && session.user && session.token === token) session.onRejected();
  throw new ApiError(response.status, status?.message ?? `The server answered ${response.status}.`);
}

/** Sends a request and returns the JSON of its response. */
export function request(path, options = {}) {
  return withDeadline(options.signal, TIMEOUT_MS, async (signal) => {
    const response = await send(path, options, signal);
    return response.json().catch(failed);
  });
}

/** Passes the lines of a response to `onLines` until it ends, or is silent for `silenceMs`. */
export function stream(path, { silenceMs, lineMax, onOpen, ...options }, onLines) {
  return withDeadline(options.signal, TIMEOUT_MS, async (opening, alive) => {
    const response = await send(path, options, opening);
    onOpen();
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    const splitter = new LineSplitter(lineMax);
    let heardAt = Date.now();
    // By the wall clock, which goes on while the computer sleeps and its connections die.
    const check = setInterval(
      () => (Date.now() - heardAt > silenceMs ? reader.cancel().catch(() => {}) : alive()),
      5000,
    );
    try {
      for (;;) {
        const { value, done } = await reader.read().catch(failed);
        if (options.signal.aborted) throw noAnswer();
        if (done) return { silent: Date.now() - heardAt > silenceMs, rest: splitter.rest };
        heardAt = Date.now();
        onLines(splitter.push(value));
      }
    } finally {
      clearInterval(check);
    }
  });
}
