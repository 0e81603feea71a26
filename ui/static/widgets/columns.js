// Columns that several tables have.

import { count } from '../model/format.js';
import { h } from './dom.js';
import { age, badge, explanation, kindOf, nameLink } from './parts.js';

export const NAME = { title: 'Name', style: 'name', value: (row) => row.name, cell: nameLink };
export const KIND = { title: 'Kind', style: 'minor', value: (row) => kindOf(row.type) };
export const NAMESPACE = { title: 'Namespace', style: 'minor', value: (row) => row.namespace };
export const AGE = {
  title: 'Age',
  style: 'number minor',
  value: (row) => -row.created,
  cell: (row) => age(row.created),
};

export const STATUS = {
  title: 'Status',
  style: 'text',
  value: (row) => `${row.status} ${row.detail}`,
  cell: (row) => [badge(row), row.detail && h('div', { class: 'detail' }, explanation(row))],
};

export const READY = {
  title: 'Ready',
  style: 'number',
  value: (row) => (row.wanted ? row.ready / row.wanted : 1),
  cell: (row) => row.wanted !== undefined && `${count(row.ready)}/${count(row.wanted)}`,
};

export function podColumns(namespace) {
  return [
    NAME,
    !namespace && NAMESPACE,
    STATUS,
    READY,
    { title: 'Restarts', style: 'number minor', value: (row) => row.restarts },
    {
      title: 'Node',
      style: 'minor',
      value: (row) => row.node,
      cell: (row) => row.node && nameLink({ type: 'Node', name: row.node }),
    },
    AGE,
  ];
}

export const newestFirst = (a, b) => b.time - a.time;

export function eventColumns({ withObject }) {
  const about = (row) => [
    row.name && nameLink(row),
    h('div', { class: 'detail' }, kindOf(row.type), row.namespace && ` in ${row.namespace}`),
  ];
  return [
    { title: 'Seen', style: 'number', value: (row) => -row.time, cell: (row) => age(row.time) },
    withObject && {
      title: 'Object',
      style: 'name',
      value: (row) => `${row.name} ${row.type} ${row.namespace}`,
      cell: about,
    },
    { ...STATUS, title: 'Event' },
    { title: 'Count', style: 'number minor', value: (row) => row.count },
    { title: 'Source', style: 'minor', value: (row) => row.source },
  ];
}
