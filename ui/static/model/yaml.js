// Writes JSON values as YAML. The page does so itself, because it hides parts of an object.

/** Words that YAML 1.1 reads as something else than a string. */
const RESERVED = /^(y|n|yes|no|on|off|true|false|null)$/i;
const PLAIN = /^[A-Za-z_/][\w./@=-]*(?:(?: |:)[\w./@=-]+)*$/;
/** Quantities and UIDs, which are no numbers although they start with a digit. */
const PLAIN_WITH_DIGIT = /^(\d+(m|[KMGT]i)|[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12}|\d+(\.\d+){3})$/;
/** What must be escaped, beyond what JSON escapes. */
const UNPRINTABLE = /[\x7f-\x9f\u2028-\u202e\u2066-\u2069\ufeff\ufffe\uffff]/g;

function scalar(value) {
  if (typeof value !== 'string') return JSON.stringify(value);
  if (value.length < 1000 && ((PLAIN.test(value) && !RESERVED.test(value)) || PLAIN_WITH_DIGIT.test(value)))
    return value;
  return JSON.stringify(value).replace(
    UNPRINTABLE,
    (found) => `\\u${found.charCodeAt(0).toString(16).padStart(4, '0')}`,
  );
}

/** Whether a literal block keeps the text as it is. */
function fitsBlock(text) {
  return (
    text.includes('\n') && !/^\s|\n\n$|[\x00-\x08\x0b-\x1f]|[ \t](\n|$)/.test(text) && text.search(UNPRINTABLE) < 0
  );
}

function members(value) {
  if (Array.isArray(value)) return value.map((item) => [null, item]);
  return value && typeof value === 'object' ? Object.entries(value).filter(([, item]) => item !== undefined) : [];
}

/** Adds lines for the members of a list or map. The first line starts with `first`. */
function write(lines, container, indent, first = indent) {
  members(container).forEach(([name, value], index) => {
    const start = index === 0 ? first : indent;
    const head = name === null ? { lead: `${start}-`, key: '' } : { lead: start, key: `${scalar(name)}:` };
    if (members(value).length > 0 && name === null) {
      write(lines, value, `${indent}  `, `${start}- `);
    } else if (members(value).length > 0) {
      lines.push({ ...head, text: '' });
      write(lines, value, Array.isArray(value) ? indent : `${indent}  `);
    } else if (typeof value === 'string' && fitsBlock(value)) {
      lines.push({ ...head, text: value.endsWith('\n') ? ' |' : ' |-' });
      for (const text of value.replace(/\n$/, '').split('\n'))
        lines.push({ lead: text && `${indent}  `, key: '', text });
    } else {
      lines.push({ ...head, text: ` ${scalar(value)}` });
    }
  });
}

/** The lines of an object, each as { lead, key, text }. */
export function yamlLines(object) {
  const lines = [];
  write(lines, object, '');
  return lines;
}

export function yamlText(lines) {
  return lines.map(({ lead, key, text }) => `${lead}${key}${text}\n`).join('');
}
