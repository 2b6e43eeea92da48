// The bridges with their tasks on all brokers.

import { h } from '../ui/dom.js'
import { count, duration, plural, sum, words } from '../ui/format.js'
import { literal } from '../ui/text.js'
import { ago, badge, card, clientLink, empty, heading, loaded, missingBrokers, notice, table, timestamp, topicLink } from '../ui/widgets.js'
/** @import { Cluster } from '../api/cluster.js' */
/** @import { BridgeStatus, BridgeTask } from '../api/documents.js' */
/** @import { Tone } from '../ui/widgets.js' */

/** From best to worst. @type {Record<BridgeTask['state'], Tone>} */
const STATES = { standby: 'neutral', paused: 'neutral', running: 'good', connecting: 'warn', failing: 'bad' }

/** @param {BridgeTask} part */
const stateBadge = ({ state }) => badge(words(state), STATES[state])

/** @template {{time: string}} T @param {T[]} items */
const newestFirst = (items) => items.toSorted((a, b) => Date.parse(b.time) - Date.parse(a.time))

/** @param {string} name @param {(BridgeStatus & {broker: string})[]} reports The status of this bridge on each broker. */
function bridgeCard (name, reports) {
  const order = Object.keys(STATES)
  const [worst] = reports.toSorted((a, b) => order.indexOf(b.state) - order.indexOf(a.state))
  const [error] = newestFirst(reports.flatMap(({ lastError }) => lastError ?? []))
  const parts = reports.flatMap(({ broker, topics, tasks }) => [...topics, ...tasks].map((part) => ({ ...part, broker })))
  return card(name, [
    error && notice(worst.state === 'failing' ? 'warn' : 'neutral', 'Last error:', error.reason, ' (', ago(error.time), ')'),
    table(parts, ({ broker, name }) => `${broker} ${name}`, {
      'Task or Kafka topic': ({ name }) => literal(name),
      Broker: ({ broker }) => broker,
      State: stateBadge,
      Error: ({ error }) => error && h('div.wrap', {}, error),
      '>Backlog': ({ backlog }) => count(backlog),
      '>Oldest': ({ backlog, backlogAgeMs }) => backlog ? duration(backlogAgeMs / 1000) : undefined
    }, h('p.padded.muted', {}, 'No responding broker runs a task of this bridge.')),
    table(newestFirst(reports.flatMap(({ deadLetters }) => deadLetters)).slice(0, 10), ({ time }) => time, {
      'Dead letter': ({ time }) => timestamp(time),
      Topic: ({ topic }) => topicLink(topic),
      Publisher: ({ clientId }) => clientLink(clientId),
      Reason: ({ reason }) => h('div.wrap', {}, reason)
    })
  ], h('span.note', {}, `Backlog: ${plural(sum(reports, ({ backlog }) => backlog), 'message')}`), stateBadge(worst))
}

/** @param {AbortSignal} _closed @param {Cluster} cluster */
export const bridgesPage = (_closed, cluster) => () => [
  heading('Bridges', 'Bridges exchange messages with Kafka and with other MQTT brokers.'),
  loaded(cluster.poll, ({ brokers, missing }) => {
    const reports = brokers.flatMap(({ status, bridges }) => bridges.map((bridge) => ({ ...bridge, broker: status.member })))
    const names = [...new Set(reports.map(({ name }) => name))]
    return [
      missingBrokers(missing),
      names.length
        ? names.map((name) => bridgeCard(name, reports.filter((report) => report.name === name)))
        : h('section.card', {}, empty('No bridges', 'Define a bridge under "bridges" in the broker config or in the MqttCluster.'))
    ]
  })
]
