// Work that is repeated while the page is visible, with back-off after errors.

import { ApiError } from './request.js';

const BACKOFF_FIRST_MS = 500;
const BACKOFF_MAX_MS = 15_000;
/** Rights and resources seldom appear. */
const AFTER_REFUSAL_MS = 60_000;

/** The loops that cannot reach the server, each with { error, since, restart }. */
export const outages = new Map();
export const outagesChanged = new EventTarget();

function setOutage(loop, outage) {
  if (outage) outages.set(loop, { since: outages.get(loop)?.since ?? Date.now(), ...outage });
  else if (!outages.delete(loop)) return;
  outagesChanged.dispatchEvent(new Event('change'));
}

/** The pause after so many failures in a row. Random, so that pages do not return all at once. */
export function backoff(failures) {
  return Math.min(BACKOFF_FIRST_MS * 2 ** failures, BACKOFF_MAX_MS) * (1 - Math.random() / 2);
}

function sleep(ms, signal) {
  return new Promise((resolve) => {
    const wake = () => {
      clearTimeout(timer);
      signal.removeEventListener('abort', wake);
      resolve();
    };
    const timer = setTimeout(wake, ms);
    signal.addEventListener('abort', wake);
  });
}

/**
 * Calls `step(signal, connected)` again and again; it returns the pause before the next call, and
 * calls `connected` when the server has answered. A hidden page aborts the step, and calls it again
 * when it is shown. Returns a function that stops.
 */
export function repeat(step, onError = () => {}, isOutage = (error) => error.code === 0) {
  let controller;
  const connected = () => setOutage(restart, null);

  async function run(signal) {
    let failures = 0;
    while (!signal.aborted) {
      const began = Date.now();
      let pause;
      try {
        pause = await step(signal, connected);
        failures = 0;
      } catch (error) {
        if (signal.aborted) return;
        if (!(error instanceof ApiError)) reportError(error);
        if (Date.now() - began > AFTER_REFUSAL_MS) failures = 0;
        setOutage(restart, isOutage(error) && { error, restart });
        onError(error);
        pause = error.code === 403 || error.code === 404 ? AFTER_REFUSAL_MS : backoff(failures++);
      }
      if (!signal.aborted) await sleep(pause, signal);
    }
  }

  function restart() {
    controller?.abort();
    controller = new AbortController();
    if (!document.hidden) run(controller.signal);
  }

  document.addEventListener('visibilitychange', restart);
  restart();
  return () => {
    document.removeEventListener('visibilitychange', restart);
    controller.abort();
    connected();
  };
}
