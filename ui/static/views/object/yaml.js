// An object as YAML.

import { withoutValues } from '../../model/objects.js';
import { yamlLines, yamlText } from '../../model/yaml.js';
import { toast } from '../../widgets/dialog.js';
import { h } from '../../widgets/dom.js';
import { checkbox } from '../../widgets/parts.js';

/** Longer texts have no colours, which cost an element for each line. */
const COLOURED_LINES_MAX = 2000;

async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    toast('Copied.');
  } catch {
    toast('The browser does not let the page copy. Select the text instead.');
  }
}

export function yaml(scope, { type }) {
  const shown = { managedFields: false, values: type !== 'Secret' };
  const toggle = (label, key) =>
    checkbox(label, false, (checked) => {
      shown[key] = checked;
      scope.render();
    });
  return (object) => {
    const visible = shown.values ? object : withoutValues(object);
    const lines = yamlLines(
      shown.managedFields ? visible : { ...visible, metadata: { ...visible.metadata, managedFields: undefined } },
    );
    const coloured = () => lines.map(({ lead, key, text }) => [lead, h('span', { class: 'key' }, key), `${text}\n`]);
    return [
      h(
        'div',
        { class: 'toolbar' },
        toggle('Managed fields', 'managedFields'),
        type === 'Secret' && toggle('Show the values', 'values'),
        h('button', { class: 'last', onclick: () => copy(yamlText(lines)) }, 'Copy'),
      ),
      h(
        'pre',
        { class: 'card yaml', tabindex: 0, role: 'region', 'aria-label': 'YAML' },
        lines.length > COLOURED_LINES_MAX ? yamlText(lines) : coloured(),
      ),
    ];
  };
}
