// The brokers and the owners of the partition groups.

import { groupOwners } from '../api/health.js'
import { get } from '../api/http.js'
import { Poll } from '../api/poll.js'
import { rate } from '../api/rates.js'
import { href } from '../location.js'
import { h } from '../ui/dom.js'
import { bytes, compact, count, duration, words } from '../ui/format.js'
import { literal } from '../ui/text.js'
import { badge, card, facts, heading, loaded, missingBrokers, notice, table } from '../ui/widgets.js'
/** @import { Cluster } from '../api/cluster.js' */
/** @import { BrokerOverview, BrokerStatus, Counters, ListenerList, Overview } from '../api/documents.js' */
/** @import { Interval } from '../api/rates.js' */

/** The chart colors, without the orange of dropped messages. */
const COLORS = ['series-0', 'series-1', 'series-3', 'series-4']

/** @param {BrokerStatus} status */
function stateBadge ({ member, members, ready, troubles }) {
  const state = members.find((other) => other.member === member)?.state
  if (state && state !== 'Serving') return badge(state, 'warn')
  if (!ready) return badge('Not ready', 'bad')
  return troubles.length ? badge('Degraded', 'warn') : badge('Ready', 'good')
}

/** @param {Overview} overview @param {Interval[]} intervals */
export function brokerTable ({ brokers, missing }, intervals) {
  /** @type {(Partial<BrokerOverview> & {name: string})[]} */
  const rows = [...brokers.map((broker) => ({ ...broker, name: broker.status.member })), ...missing.map(({ broker }) => ({ name: broker }))]
  /** @param {keyof Counters} counter */
  const perSecond = (counter, format = compact) => (/** @type {{name: string}} */ { name }) => {
    const value = rate(intervals.filter(({ now }) => now.status.member === name), counter)
    return value === undefined ? undefined : format(value)
  }
  return h('section.card', { 'aria-label': 'Brokers' }, table(rows, ({ name }) => name, {
    Broker: ({ name }) => h('a', { href: href('clients', { broker: name }), title: 'List the clients of this broker' }, literal(name)),
    State: ({ status }) => status ? stateBadge(status) : badge('Missing', 'bad'),
    '>Clients': ({ status }) => count(status?.connections),
    '>Sessions': ({ gauges }) => count(gauges?.sessions),
    '>Received/s': perSecond('messagesReceived'),
    '>Sent/s': perSecond('messagesSent'),
    '>Backlog': ({ gauges }) => count(gauges?.backlog),
    '>CPU': perSecond('cpuMs', (ms) => `${count(ms / 10)}%`),
    '>Memory': ({ gauges }) => gauges && bytes(gauges.memoryBytes),
    '>Uptime': ({ uptimeMs }) => uptimeMs && duration(uptimeMs / 1000),
    '>Version': ({ status }) => status?.version
  }))
}

/** @param {Overview} overview */
function partitionGroups (overview) {
  const color = (/** @type {string} */ member) => COLORS[overview.brokers.findIndex(({ status }) => status.member === member) % COLORS.length]
  return card('Partition groups', h('ul.tiles', {}, groupOwners(overview).map((owner, number) =>
    h(`li.${owner?.serving ? color(owner.member) : 'bad'}`, {},
      h('p.note', {}, `Group ${number}`),
      h('strong', {}, owner?.member ?? 'Unknown'),
      h('p.note', {}, !owner ? 'No response' : owner.serving ? `Epoch ${owner.epoch}` : 'Not serving')))),
  h('span.note', {}, 'The owner of a group serves its sessions and queues.'))
}

/** @param {BrokerOverview} broker */
function brokerCard ({ status }) {
  const { store } = status
  const peers = status.members.filter(({ member }) => member !== status.member)
  return card(status.member, [
    !status.ready && notice('warn', 'Waiting for', status.waitingFor.join(', ')),
    status.troubles.map(({ affected, reason }) => notice('warn', `${words(affected)}:`, reason)),
    store?.warnings?.map((warning) => notice('warn', 'Store:', warning)),
    facts({
      'Partition groups': status.partitionGroups.length,
      Peers: peers.length === 0 ? 'None' : h('div.row', {}, peers.map(({ member, reachable }) =>
        reachable ? badge(member, 'good') : badge(`${member} unreachable`, 'bad'))),
      Store: store?.version ?? store?.kind,
      'Store state': store && (store.reason ?? words(store.state)),
      'Store replicas': store?.replicas
    })
  ], stateBadge(status))
}

/** @param {ListenerList} list */
const listenerTable = ({ listeners, missing }) => [missingBrokers(missing), table(listeners, ({ name, broker }) => `${name} ${broker}`, {
  Listener: ({ name }) => literal(name),
  Broker: ({ broker }) => broker,
  URL: ({ url }) => literal(url),
  Options: ({ anonymous, clientCertificates, proxyProtocol }) => h('div.row', {},
    anonymous && badge('Anonymous access'), clientCertificates && badge('Client certificates'), proxyProtocol && badge('PROXY protocol')),
  '>Clients': ({ clients }) => count(clients)
})]

/** @param {AbortSignal} closed @param {Cluster} cluster */
export function brokersPage (closed, cluster) {
  /** @type {Poll<ListenerList>} */
  const listeners = new Poll(closed, () => get('listeners'), 10000)
  return () => [
    heading('Brokers', 'The members of the cluster, their partition groups and their listeners.'),
    loaded(cluster.poll, (overview) => [
      missingBrokers(overview.missing),
      brokerTable(overview, cluster.intervals),
      partitionGroups(overview),
      card('Listeners', loaded(listeners, listenerTable)),
      h('div.charts', {}, overview.brokers.map(brokerCard))
    ])
  ]
}
