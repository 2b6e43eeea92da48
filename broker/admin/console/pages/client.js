// One client ID: its connection, session, subscriptions and events. The client can be offline.

import { find, request, segment } from '../api/http.js'
import { Poll } from '../api/poll.js'
import { href } from '../location.js'
import { actionButton } from '../ui/dialog.js'
import { h } from '../ui/dom.js'
import { bytes, count, duration } from '../ui/format.js'
import { literal } from '../ui/text.js'
import { ago, backLink, badge, card, empty, facts, heading, loaded, notice, table, topicLink } from '../ui/widgets.js'
import { banButton } from './bans.js'
import { eventTimeline } from './events.js'
import { queueFacts } from './sessions.js'
import { traceButton } from './traces.js'
/** @import { Client, ClientSubscription, Session, SessionSubscription } from '../api/documents.js' */

const SHOWN_SUBSCRIPTIONS = 500

/** @param {Client} client */
const connectionFacts = (client) => [
  client.blocked && notice('warn', 'The client is not reading.', 'The send buffer of its socket is full.'),
  facts({
    User: client.user === undefined ? 'Anonymous' : literal(client.user),
    Address: client.address.includes(':') ? `[${client.address}]:${client.port}` : `${client.address}:${client.port}`,
    Broker: client.broker,
    Listener: client.listener,
    Protocol: `MQTT ${client.protocolVersion}`,
    Connected: ago(client.connectedTime),
    'Throttled by': client.throttledBy,
    'Keep alive': client.keepAliveSecs ? duration(client.keepAliveSecs) : 'Disabled',
    'In flight': `${count(client.inFlight)} of ${count(client.receiveMaximum)}`,
    'Queued in memory': `${count(client.queued)} (${bytes(client.queuedBytes)})`,
    'Will topic': client.willTopic && topicLink(client.willTopic)
  })
]

/** @param {Session} session */
const sessionFacts = (session) => facts({
  ...queueFacts(session),
  Created: ago(session.createdTime),
  'Expiry interval': session.expirySecs === undefined ? 'Never expires' : duration(session.expirySecs),
  'Last acknowledgment': ago(session.lastAcknowledgementTime),
  Disconnected: ago(session.disconnectedTime)
})

/** @param {{subscriptions: (ClientSubscription | SessionSubscription)[], subscriptionCount: number}} subscriber */
function subscriptionsCard ({ subscriptions = [], subscriptionCount }) {
  const shown = subscriptions.slice(0, SHOWN_SUBSCRIPTIONS)
  return card('Subscriptions', table(shown, ({ filter }) => filter, {
    Filter: ({ filter }) => h('div.wrap', {},
      filter.startsWith('$share/') ? h('a', { href: href('groups', { id: filter }) }, literal(filter, 256)) : literal(filter, 256)),
    Options: ({ noLocal, retainAsPublished, identifier }) =>
      [noLocal && 'No Local', retainAsPublished && 'Retain As Published', identifier && `ID ${identifier}`].filter(Boolean).join(', ') || undefined,
    '>QoS': ({ qos }) => qos
  }, empty('No subscriptions', 'The client receives no new messages.')),
  shown.length < subscriptionCount && h('span.note', {}, `Showing ${count(shown.length)} of ${count(subscriptionCount)}`))
}

/** @param {string} id */
const disconnectButton = (id) => actionButton({
  label: 'Disconnect',
  title: 'Disconnect this client?',
  body: h('p', {}, 'The broker closes the connection of ', literal(id), '. The client can reconnect unless you ban it.'),
  destructive: true,
  run: () => request('DELETE', `clients/${segment(id)}`),
  done: 'Client disconnected'
})

/** @param {string} id */
const deleteSessionButton = (id) => actionButton({
  label: 'Delete session',
  title: 'Delete this session?',
  body: h('p', {}, 'This permanently deletes the subscriptions and queued messages of ', literal(id), '. A connected client is disconnected.'),
  destructive: true,
  run: () => request('DELETE', `sessions/${segment(id)}`),
  done: 'Session deleted'
})

/** @param {AbortSignal} closed @param {string} id The empty ID selects connections that failed before they had an ID. */
export function clientPage (closed, id) {
  const events = eventTimeline(closed, id)
  const back = backLink('clients', 'Clients')
  if (id === '') return () => [back, heading('Failed handshakes', 'Rejected connections without a client ID, such as TLS failures.'), events()]
  /** @type {Poll<Client | null>} */
  const client = new Poll(closed, () => find(`clients/${segment(id)}`))
  /** @type {Poll<Session | null>} */
  const session = new Poll(closed, () => find(`sessions/${segment(id)}`))
  return () => {
    const subscriber = client.value ?? session.value ?? undefined
    const state = client.value ? badge('Connected', 'good') : badge('Offline')
    return [
      back,
      heading(literal(id, 200), client.error || client.value === undefined ? badge('Unknown') : state,
        h('a.button', { href: href('why', { client: id }) }, 'Find a missing message'),
        traceButton({ client: id }),
        banButton({ clientId: id, user: client.value?.user, address: client.value?.address }),
        Boolean(client.value) && disconnectButton(id)),
      h('div.columns', {},
        h('div.stack', {},
          card('Connection', loaded(client, (value) => value ? connectionFacts(value) : h('p.padded.muted', {}, 'The client is not connected.'))),
          card('Session', loaded(session, (value) => value
            ? sessionFacts(value)
            : h('p.padded.muted', {}, 'The client has no persistent session. No messages are queued while it is offline.')),
          Boolean(session.value) && deleteSessionButton(id)),
          subscriber && subscriptionsCard(subscriber)),
        events())
    ]
  }
}
