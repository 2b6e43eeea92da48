// The list of connected clients.

import { get } from '../api/http.js'
import { href, parameter } from '../location.js'
import { h } from '../ui/dom.js'
import { count, plural } from '../ui/format.js'
import { PagedList } from '../ui/list.js'
import { literal } from '../ui/text.js'
import { ago, badge, clientLink, empty, heading, missingBrokers, table } from '../ui/widgets.js'
import { tenantFilter } from './tenants.js'
/** @import { Cluster } from '../api/cluster.js' */
/** @import { ClientPage, ClientSummary } from '../api/documents.js' */

function noClients () {
  const search = parameter('search')
  return search
    ? empty('No connected client matches', ['An offline client can still have events and a session. Open ', clientLink(search), '.'])
    : empty('No connected clients', ['Offline clients with a persistent session are listed under ', h('a', { href: href('sessions') }, 'Sessions'), '.'])
}

/** @param {ClientSummary[]} clients */
const clientTable = (clients) => table(clients, ({ clientId }) => clientId, {
  'Client ID': ({ clientId, blocked }) => [clientLink(clientId), blocked && [' ', badge('Not reading', 'warn')]],
  User: ({ user }) => user && literal(user, 24),
  Address: ({ address }) => address,
  Broker: ({ broker }) => broker,
  MQTT: ({ protocolVersion }) => protocolVersion,
  Session: ({ persistent }) => persistent ? 'Persistent' : h('span.muted', {}, 'Clean'),
  '>Subscriptions': ({ subscriptionCount }) => count(subscriptionCount),
  '>In flight': ({ inFlight }) => count(inFlight),
  '>Queued': ({ queued, backlog }) => count(queued + (backlog?.messages ?? 0)),
  '>Connected': ({ connectedTime }) => ago(connectedTime)
}, noClients())

/** @param {AbortSignal} closed @param {Cluster} cluster */
export function clientsPage (closed, cluster) {
  /** @type {PagedList<ClientPage>} */
  const list = new PagedList(closed, ['search', 'broker', 'tenant'], (query) => get('clients', query))
  // A search scans all connections.
  list.poll.intervalMs = 10000
  const tenants = tenantFilter(closed, list)
  return () => {
    const names = [...cluster.poll.value?.brokers.map(({ status }) => status.member) ?? [], parameter('broker') ?? '']
    const brokers = Object.fromEntries(['', ...names].map((name) => [name, name || 'All brokers']))
    return [
      heading('Clients', list.poll.value ? plural(list.poll.value.total, 'connected client') : 'Connected clients',
        h('a.button', { href: href('clients', { id: '' }) }, 'Failed handshakes')),
      list.view([list.search('search', 'Search client ID, user or address'), list.choice('broker', 'Broker', brokers), tenants()],
        ({ clients, missing }) => [missingBrokers(missing), clientTable(clients)])
    ]
  }
}
