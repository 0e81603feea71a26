// The copies of a replicated volume, as its labels and its record name them.

const LABEL_PREFIX = 'copy.kontiki.dev/';

/**
 * @typedef {object} CopyRecord
 * @property {string} writer
 * @property {unknown} standby
 * @property {boolean} isRestored
 * @property {'overdue' | { lacks: number } | null} [catchUp]
 */

/**
 * Names the writer's node and the standby's, and says if the volume would not outlast the loss of one.
 * @param {{ annotations?: Record<string, string>, labels?: Record<string, string> }} metadata
 * @returns {string} Nothing for a volume that is not replicated.
 */
export function copies({ annotations = {}, labels = {} }) {
  const text = annotations['kontiki.dev/replication'];
  if (annotations['kontiki.dev/replicate'] && !annotations['kontiki.dev/volume-source']) return 'Waits for a second copy';
  if (text === undefined && annotations['pv.kubernetes.io/provisioned-by'] !== 'kontiki.dev/replicated') return '';
  const record = parse(text ?? '');
  const nodes = Object.keys(labels).filter((key) => key.startsWith(LABEL_PREFIX));
  const sides = record?.writer === 'first' ? ['first', 'second'] : ['second', 'first'];
  const [writer, standby] = sides.map((side) => nodes.find((key) => labels[key] === side)?.slice(LABEL_PREFIX.length));
  if (!record?.writer || !writer || !standby) return 'The record is damaged';
  return `${writer}, ${standby}${problem(record)}`;
}

/**
 * @param {string} text
 * @returns {CopyRecord | null}
 */
function parse(text) {
  try {
    return JSON.parse(text);
  } catch {
    return null;
  }
}

/**
 * @param {CopyRecord} record
 * @returns {string}
 */
function problem({ standby, isRestored, catchUp }) {
  if (isRestored) return ' (they have not met since a restore)';
  if (standby === 'ready') return '';
  if (catchUp === 'overdue') return ' (not current, waits for another node)';
  return catchUp ? ` (not current, ${Math.ceil(catchUp.lacks / 2 ** 20)} MiB to go)` : ' (not current)';
}
