// The list of persistent sessions, and the statistics of a durable queue.

import { get } from '../api/http.js'
import { h } from '../ui/dom.js'
import { bytes, count, duration, sum } from '../ui/format.js'
import { PagedList } from '../ui/list.js'
import { ago, badge, clientLink, empty, heading, table } from '../ui/widgets.js'
import { tenantFilter } from './tenants.js'
/** @import { GroupQueue, SessionPage } from '../api/documents.js' */
/** @import { View } from '../ui/dom.js' */

/** @param {GroupQueue} queue @returns {Record<string, View>} */
export const queueFacts = ({ lag, unacknowledged, redeliveries, dropped }) => ({
  Backlog: `${count(lag.messages)} (${bytes(lag.bytes)})`,
  'Oldest message': lag.messages > 0 && duration(lag.ageSecs ?? 0),
  Unacknowledged: count(unacknowledged),
  Redeliveries: count(redeliveries),
  Dropped: (Object.entries(dropped).flatMap(([cause, messages]) => messages ? [`${count(messages)} (${cause})`] : []).join(', ') || '0') +
    ' since the last restart or change of owner'
})

/** @type {Record<string, (row: Partial<GroupQueue>) => View>} */
export const QUEUE_COLUMNS = {
  '>Backlog': ({ lag }) => lag?.messages ? h('strong', {}, count(lag.messages)) : lag?.messages,
  '>Size': ({ lag }) => lag?.messages ? bytes(lag.bytes) : undefined,
  '>Oldest': ({ lag }) => lag?.messages ? duration(lag.ageSecs ?? 0) : undefined,
  '>Unacknowledged': ({ unacknowledged }) => count(unacknowledged),
  '>Dropped': ({ dropped }) => {
    const total = dropped && sum(Object.values(dropped), Number)
    return total && badge(count(total), 'bad')
  }
}

/** @param {AbortSignal} closed */
export function sessionsPage (closed) {
  /** @type {PagedList<SessionPage>} */
  const list = new PagedList(closed, ['prefix', 'tenant', 'sort'], ({ tenant, prefix = '', ...query }) =>
    get('sessions', { ...query, prefix: tenant ? `$t/${tenant}/${prefix}` : prefix }))
  const tenants = tenantFilter(closed, list, ({ isolated }) => isolated)
  return () => [
    heading('Sessions', 'Persistent sessions queue messages while their clients are offline.'),
    list.view([list.search('prefix', 'Client ID starts with'), tenants(), list.choice('sort', 'Order', { '': 'By client ID', backlog: 'Largest backlogs' })], ({ sessions }) => table(sessions, ({ clientId }) => clientId, {
      'Client ID': ({ clientId }) => clientLink(clientId),
      State: ({ connected }) => connected ? badge('Connected', 'good') : badge('Offline'),
      Broker: ({ host }) => host,
      Disconnected: ({ disconnectedTime }) => ago(disconnectedTime),
      '>Subscriptions': ({ subscriptionCount }) => count(subscriptionCount),
      ...QUEUE_COLUMNS
    }, empty('No sessions found', 'A client requests a persistent session with a Session Expiry Interval, or with Clean Session set to 0.')))
  ]
}
