// Splits a stream of text into lines.

export class LineSplitter {
  /** The line that has not ended yet. */
  rest = '';

  /** Lines are cut after `max` characters. */
  constructor(max = Infinity) {
    this.max = max;
  }

  /** The lines that end in this piece. */
  push(text) {
    const lines = text.split('\n');
    lines[0] = this.rest + lines[0];
    // Copied: a part of a string keeps the whole piece in memory.
    const cut = lines.map((line) => (line.length > this.max ? [line.slice(0, this.max), '…'].join('') : line));
    this.rest = cut.pop();
    return cut;
  }
}
