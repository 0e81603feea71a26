// Follows the log of a container across lost connections and restarts.

import { LogPosition } from '../model/log.js';
import { backoff } from './repeat.js';
import { stream, withQuery } from './request.js';

export const LINES_MAX = 5000;
const LINE_LENGTH_MAX = 2000;
const FIRST_LINES = 1000;
/** A log has no heartbeat: a silent connection is opened again, in case it is dead. */
const SILENCE_MS = 120_000;
const AFTER_END_MS = 24 * 3600 * 1000;

/** Calls `onLines` with new lines, and `onState` with a sentence. `isFinal` says if no more can come. */
export function followLog(scope, path, { container, previous, isFinal }, onLines, onState) {
  const position = new LogPosition();
  let ends = 0;
  scope.repeat(
    async (signal, connected) => {
      const sinceTime = position.resume();
      const query = {
        container,
        previous,
        follow: !previous,
        timestamps: true,
        sinceTime,
        tailLines: sinceTime ? LINES_MAX : FIRST_LINES,
      };
      const onOpen = () => {
        connected();
        if (ends === 0) onState(previous ? 'Loading…' : 'Following');
      };
      const accept = (lines) => {
        const accepted = position.accept(lines);
        if (accepted.length === 0) return;
        if (ends > 0) onState('Following');
        ends = 0;
        onLines(accepted);
      };
      const options = { signal, onOpen, accept: '*/*', silenceMs: SILENCE_MS, lineMax: LINE_LENGTH_MAX };
      const { silent, rest } = await stream(withQuery(`${path}/log`, query), options, accept);
      if (silent) return 0;
      if (rest) accept([rest]);
      const final = previous || isFinal();
      onState(final ? 'End of the log' : 'Waiting for more');
      return final ? AFTER_END_MS : backoff(++ends);
    },
    (error) => {
      ends = 0;
      onState(error.code === 403 ? 'You may not read the logs of this pod.' : error.message);
    },
  );
}
