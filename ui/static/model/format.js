// Quantities, times and foreign text, as people read them.

const SUFFIXES = { n: 1e-9, u: 1e-6, m: 1e-3, '': 1, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15, E: 1e18 };

/** The number of a quantity such as 250m or 2Gi; NaN if it is none. */
export function quantity(text) {
  const [, digits, suffix] = /^([+-]?[\d.]+(?:[eE][+-]?\d+)?)([A-Za-z]*)$/.exec(text) ?? [];
  const binary = ['Ki', 'Mi', 'Gi', 'Ti', 'Pi', 'Ei'].indexOf(suffix);
  return Number(digits) * (binary < 0 ? SUFFIXES[suffix] : 1024 ** (binary + 1));
}

export function bytes(number) {
  const power = Math.min(4, Math.max(0, Math.floor(Math.log2(number) / 10)));
  const scaled = number / 1024 ** power;
  return `${Number(scaled.toFixed(scaled < 100 ? 1 : 0))} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`;
}

export function cores(number) {
  return String(Number(number.toFixed(number < 0.1 ? 3 : 2)));
}

export function count(number) {
  return number.toLocaleString('en');
}

/** A span of milliseconds, in its largest useful unit. */
export function span(ms) {
  const seconds = Math.max(0, Math.floor(ms / 1000));
  const [size, unit] = [
    [86_400, 'd'],
    [3600, 'h'],
    [60, 'm'],
  ].find(([size]) => seconds >= 2 * size) ?? [1, 's'];
  return `${Math.floor(seconds / size)}${unit}`;
}

/** Sequences that a terminal would obey: colours and cursor (CSI), titles and links (OSC). */
const ESCAPES = /\x1b(?:\[[0-?]*[ -/]*[@-~]|\][^\x07\x1b\n]*(?:\x07|\x1b\\))/g;
/** Control characters but tab and line feed, and those that reorder text. */
const CONTROLS = /[\x00-\x08\x0b-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]/g;

/** Text without escape sequences, and with a sign for each control character. */
export function printable(text) {
  const sign = (character) => (character < ' ' ? String.fromCharCode(0x2400 + character.charCodeAt(0)) : '\ufffd');
  return text.replace(ESCAPES, '').replace(/\r$/gm, '').replace(CONTROLS, sign);
}
