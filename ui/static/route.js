// Addresses of views: #/PAGE/PART...?namespace=NAME&filter=TEXT. Browsers do not send them.

function decode(part) {
  try {
    return decodeURIComponent(part);
  } catch {
    return part;
  }
}

export function currentRoute() {
  const [path, search] = location.hash.replace(/^#\/?/, '').split('?');
  const [page, ...parts] = path.split('/').map(decode);
  const query = new URLSearchParams(search);
  return { page, parts, namespace: query.get('namespace') ?? '', filter: query.get('filter') ?? '' };
}

/** The address of a view. The chosen namespace stays unless `query` names another. */
export function link(page, parts = [], query = {}) {
  const all = { namespace: query.namespace ?? currentRoute().namespace, ...query };
  const search = String(new URLSearchParams(Object.entries(all).filter(([, value]) => value)));
  return `#/${[page, ...parts].map(encodeURIComponent).join('/')}${search && '?'}${search}`;
}

/** KIND or KIND.GROUP: how addresses name a type. */
export function typeName(kind, apiVersion = '') {
  return apiVersion.includes('/') ? `${kind}.${apiVersion.split('/')[0]}` : kind;
}

export function objectLink({ type, namespace, name }, tab) {
  return link('object', [type, namespace || '-', name, ...(tab ? [tab] : [])]);
}

/** Keeps the filter in the address, so that Back and reload find it. */
export function rememberFilter(filter) {
  const { page, parts } = currentRoute();
  history.replaceState(null, '', link(page, parts, { filter }));
}
