// Keeps the page and its parameters in the URL fragment: `#/clients?id=pump-7`.

/** @typedef {Record<string, string | number | boolean | undefined>} Parameters */

/** Omits undefined parameters. @param {string} path @param {Parameters} parameters */
export function withQuery (path, parameters = {}) {
  const query = new URLSearchParams()
  for (const [name, value] of Object.entries(parameters)) if (value !== undefined) query.set(name, String(value))
  return query.size ? `${path}?${query}` : path
}

/** @param {string} page @param {Parameters} [parameters] */
export const href = (page, parameters) => withQuery(`#/${page}`, parameters)

/** @returns {{page: string, parameters: Record<string, string | undefined>}} */
export function current () {
  const [page, ...query] = location.hash.replace(/^#\/?/, '').split('?')
  return { page: page || 'overview', parameters: Object.fromEntries(new URLSearchParams(query.join('?'))) }
}

/** @param {string} name */
export const parameter = (name) => current().parameters[name]

/** Changes parameters without reopening the page or adding a history entry. @param {Parameters} changes */
export function setParameters (changes) {
  const { page, parameters } = current()
  history.replaceState(history.state, '', href(page, { ...parameters, ...changes }))
}
