// The log of a pod's container. The page keeps its newest lines.

import { LINES_MAX, followLog } from '../../api/log.js';
import { count } from '../../model/format.js';
import { h } from '../../widgets/dom.js';
import { checkbox } from '../../widgets/parts.js';

/** However fast a container writes, lines are added to the page so often. */
const FLUSH_MS = 200;

const pane = () => document.getElementById('log');

function containerNames({ spec }) {
  return [spec.containers, spec.initContainers ?? [], spec.ephemeralContainers ?? []].flat().map(({ name }) => name);
}

function lineElement({ time, text }) {
  return h('div', {}, h('time', {}, `${time.replace(/(\.\d{3})\d+/, '$1')} `), text || ' ');
}

/** Adds lines to the pane in batches, and drops the oldest. */
class Lines {
  atEnd = true;
  dropped = false;
  #waiting = [];
  #timer = null;

  constructor(changed) {
    this.changed = changed;
  }

  add(lines) {
    this.#waiting = this.#waiting.concat(lines).slice(-LINES_MAX - 1);
    this.#timer ??= setTimeout(() => this.#flush(), FLUSH_MS);
  }

  #flush() {
    const element = pane();
    const lines = this.#waiting;
    this.stop();
    if (!element) return;
    element.append(...lines.map(lineElement));
    for (let extra = element.childElementCount - LINES_MAX; extra > 0; extra--) {
      element.firstChild.remove();
      this.dropped = true;
    }
    if (this.atEnd) this.scrollToEnd();
    this.changed();
  }

  scrollToEnd() {
    pane().scrollTop = pane().scrollHeight;
  }

  stop() {
    clearTimeout(this.#timer);
    [this.#timer, this.#waiting] = [null, []];
  }
}

export function logs(scope, { path }) {
  const chosen = { container: null, previous: false, times: false, wrap: true };
  let [pod, reading] = [null, null];

  function read(key) {
    reading?.part.close();
    const own = { key, part: scope.part(), lines: new Lines(scope.changed), state: 'Loading…' };
    own.part.defer(() => own.lines.stop());
    const isFinal = () => ['Succeeded', 'Failed'].includes(pod.status?.phase);
    followLog(
      own.part,
      path,
      { ...chosen, isFinal },
      (lines) => own.lines.add(lines),
      (state) => {
        own.state = state;
        scope.changed();
      },
    );
    reading = own;
  }

  const set = (name) => (value) => {
    chosen[name] = value;
    scope.render();
    if (reading.lines.atEnd) reading.lines.scrollToEnd();
  };

  return (current) => {
    pod = current ?? pod;
    if (!pod) return null;
    const names = containerNames(pod);
    const preferred = pod.metadata.annotations?.['kubectl.kubernetes.io/default-container'];
    chosen.container = [chosen.container, preferred, names[0]].find((name) => names.includes(name));
    const key = [pod.metadata.uid, chosen.container, chosen.previous].join();
    if (key !== reading?.key) read(key);
    return [toolbar(names, chosen, set, reading), logPane(chosen, reading, scope)];
  };
}

function toolbar(names, chosen, set, { state, lines }) {
  const limit = lines.dropped && ` · the last ${count(LINES_MAX)} lines`;
  return h(
    'div',
    { class: 'toolbar' },
    h(
      'select',
      { 'aria-label': 'Container', onchange: (event) => set('container')(event.target.value) },
      names.map((name) => h('option', { selected: name === chosen.container }, name)),
    ),
    checkbox('Previous run', false, set('previous')),
    checkbox('Times', false, set('times')),
    checkbox('Wrap', true, set('wrap')),
    h('span', { class: 'muted last', role: 'status' }, state, limit),
    h('button', { 'aria-disabled': String(lines.atEnd), onclick: () => lines.scrollToEnd() }, 'To the end'),
  );
}

function logPane({ times, wrap }, { key, lines }, scope) {
  const onscroll = ({ target }) => {
    lines.atEnd = target.scrollHeight - target.scrollTop - target.clientHeight < 30;
    scope.changed();
  };
  // Not live for screen readers: a log is too fast to be read out.
  return h('div', {
    id: 'log',
    class: ['log', times && 'times', wrap && 'wrap'].filter(Boolean).join(' '),
    role: 'log',
    'aria-label': 'Log',
    'aria-live': 'off',
    tabindex: 0,
    'data-key': key,
    'data-own': true,
    onscroll,
  });
}
