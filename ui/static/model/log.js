// The position in a container's log, so that a new request neither repeats nor skips lines.

/** Times of equal length, which compare as text. */
function padded(time) {
  return time.replace(/(?:\.(\d*))?Z$/, (_, fraction = '') => `.${fraction.padEnd(9, '0')}Z`);
}

export class LogPosition {
  /** The time of the last line, and how many lines had it. */
  #time = '';
  #seen = 0;
  /** While a new request repeats old lines: how many of that time are still to come. */
  #repeated = null;

  /** Starts a request; returns its `sinceTime`, which has whole seconds. */
  resume() {
    this.#repeated = this.#seen;
    return this.#time.replace(/\.\d+Z$/, 'Z');
  }

  /** The lines that are new, as { time, text }. Each starts with its time. */
  accept(lines) {
    const accepted = [];
    for (const line of lines) {
      const stamp = /^\d{4}-\d\d-\d\dT[\d:.]+(Z|[+-]\d\d:\d\d) /.exec(line)?.[0] ?? '';
      const time = stamp ? padded(stamp.trimEnd()) : this.#time;
      if (this.#repeated !== null && (time < this.#time || (time === this.#time && this.#repeated-- > 0))) continue;
      this.#repeated = null;
      this.#seen = time === this.#time ? this.#seen + 1 : 1;
      this.#time = time;
      accepted.push({ time, text: line.slice(stamp.length) });
    }
    return accepted;
  }
}
