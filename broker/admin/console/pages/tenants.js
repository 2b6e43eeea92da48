// The tenants with their usage, and the tenant filter of other lists.
import { get } from '../api/http.js'
import { Poll } from '../api/poll.js'
import { href, parameter } from '../location.js'
import { h } from '../ui/dom.js'
import { bytes, count, words } from '../ui/format.js'
import { literal } from '../ui/text.js'
import { badge, empty, heading, loaded, missingBrokers, table } from '../ui/widgets.js'

/** @import { Tenant, TenantList } from '../api/documents.js' */
/** @import { PagedList } from '../ui/list.js' */

/**
 * Returns the view of a filter. It is empty without tenants.
 * @param {AbortSignal} closed @param {Pick<PagedList<{}>, 'choice'>} list @param {(tenant: Tenant) => boolean} accepts
 */
export function tenantFilter (closed, list, accepts = () => true) {
  /** @type {Poll<TenantList>} */
  const poll = new Poll(closed, () => get('tenants'), 0)
  return () => {
    const names = new Set(['', ...poll.value?.tenants.filter(accepts).map(({ name }) => name) ?? [], parameter('tenant') ?? ''])
    return names.size > 1 && list.choice('tenant', 'Tenant', Object.fromEntries([...names].map((name) => [name, name || 'All tenants'])))
  }
}

/** @param {Tenant} tenant @param {keyof Tenant & keyof Tenant['quotas']} key @param {(value: number) => string | undefined} format */
function usage (tenant, key, format) {
  const [used, quota] = [tenant[key], tenant.quotas[key]]
  if (quota === undefined) return format(used)
  const isReached = used >= quota || tenant.throttledBy.includes(key)
  return [isReached ? badge(format(used), 'warn') : format(used), h('span.muted', {}, ` of ${format(quota)}`)]
}

/** @param {Tenant} tenant */
const links = ({ name, isolated }) => h('div.row', {},
  h('a', { href: href('clients', { tenant: name }) }, 'Clients'),
  isolated && [h('a', { href: href('sessions', { tenant: name }) }, 'Sessions'), h('a', { href: href('topics', { topic: `$t/${name}` }) }, 'Topics')])

/** @param {AbortSignal} closed */
export function tenantsPage (closed) {
  /** @type {Poll<TenantList>} */
  const poll = new Poll(closed, () => get('tenants'))
  return () => [
    heading('Tenants', 'The usage and the quotas of each tenant in the whole cluster.'),
    loaded(poll, ({ tenants, missing }) => [missingBrokers(missing), h('section.card', {}, table(tenants, ({ name }) => name, {
      Tenant: ({ name, removedEntries }) => [
        literal(name),
        removedEntries.length > 0 && h('p.muted', {}, 'Rejected until you run "tidemill tenants release": ', literal(removedEntries.join(', '), 60))
      ],
      State: ({ state, throttledBy }) => throttledBy.length ? badge('Throttled', 'warn') : badge(words(state), state === 'active' ? 'good' : 'warn'),
      '>Connections': (tenant) => usage(tenant, 'connections', count),
      '>Sessions': (tenant) => tenant.isolated ? usage(tenant, 'sessions', count) : undefined,
      '>Publishes/s': (tenant) => usage(tenant, 'publishesPerSecond', count),
      '>Bytes/s': (tenant) => usage(tenant, 'publishBytesPerSecond', bytes),
      '>Retained': (tenant) => tenant.isolated ? usage(tenant, 'retainedBytes', bytes) : undefined,
      Open: links
    }, empty('No tenants', 'Define a tenant under "tenants" in the broker config or in the MqttCluster.')))])
  ]
}
