// Events as rows.

import { typeName } from '../route.js';
import { IDLE, WARNING, health } from './health.js';

export function eventRow(event) {
  const { metadata, involvedObject: about = {}, series } = event;
  const time = series?.lastObservedTime ?? event.lastTimestamp ?? event.eventTime ?? metadata.creationTimestamp;
  return {
    key: `${metadata.namespace}/${metadata.name}`,
    ...health(event.type === 'Warning' ? WARNING : IDLE, event.reason || event.type || 'Event', event.message),
    type: typeName(about.kind ?? '', about.apiVersion),
    namespace: about.namespace ?? '',
    name: about.name ?? '',
    time: Date.parse(time),
    count: series?.count ?? event.count ?? 1,
    source: event.reportingComponent || event.source?.component || '',
  };
}
