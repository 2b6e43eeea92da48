// The bridges with their tasks on all brokers.

import { get } from '../api/http.js'
import { Poll } from '../api/poll.js'
import { h } from '../ui/dom.js'
import { compact, count, duration, plural, sum, words } from '../ui/format.js'
import { literal } from '../ui/text.js'
import { ago, badge, card, clientLink, empty, heading, loaded, missingBrokers, notice, table, timestamp, topicLink } from '../ui/widgets.js'
/** @import { Cluster } from '../api/cluster.js' */
/** @import { BridgeStatus, BridgeTask } from '../api/documents.js' */
/** @import { View } from '../ui/dom.js' */
/** @import { Tone } from '../ui/widgets.js' */
/** @typedef {{filter?: string, from?: string, topic?: string, when?: string, paused?: boolean, held?: boolean}} Route */
/** @typedef {{name: string, tenant?: string, mqtt?: {url: string}, http?: {url: string}, kafka?: {bootstrapServers?: string}, out?: Route[], in?: Route[]}} Definition */

/** From best to worst. @type {Record<BridgeTask['state'], Tone>} */
const STATES = { standby: 'neutral', paused: 'neutral', running: 'good', connecting: 'warn', failing: 'bad' }

/** @param {BridgeTask} part */
const stateBadge = ({ state }) => badge(words(state), STATES[state])

/** @template {{time: string}} T @param {T[]} items */
const newestFirst = (items) => items.toSorted((a, b) => Date.parse(b.time) - Date.parse(a.time))

/** @param {Definition} bridge @param {Cluster} cluster */
function routes ({ name, tenant, mqtt, http, kafka, out = [], in: inbound = [] }, { intervals }) {
  /** @param {'sent' | 'received'} counter */
  const perSecond = (counter) => intervals.length > 0 && compact(sum(intervals, ({ before, now }) => {
    const [from, to] = [before, now].map(({ bridges }) => bridges.find((bridge) => bridge.name === name)?.[counter] ?? 0)
    return 1000 * Math.max(0, to - from) / (now.uptimeMs - before.uptimeMs)
  }))
  return [
    table([name], String, {
      Target: () => literal(mqtt?.url ?? http?.url ?? kafka?.bootstrapServers ?? 'The Kafka of the store'),
      Tenant: () => tenant,
      '>Sent/s': () => perSecond('sent'),
      '>Received/s': () => perSecond('received')
    }),
    table([...out, ...inbound].map((route, index) => ({ ...route, index })), ({ index }) => index, {
      Route: ({ index }) => index < out.length ? 'Outbound' : 'Inbound',
      From: ({ filter, from }) => literal(filter ?? from ?? ''),
      To: ({ topic }) => topic && literal(topic),
      When: ({ when }) => when && literal(when),
      Mode: ({ paused, held }) => paused || held ? badge(paused ? 'Paused' : 'Held', 'warn') : 'Active'
    })
  ]
}

/** @param {string} name @param {View} definition @param {(BridgeStatus & {broker: string})[]} reports The status of this bridge on each broker. */
function bridgeCard (name, definition, reports) {
  const order = Object.keys(STATES)
  const [worst] = reports.toSorted((a, b) => order.indexOf(b.state) - order.indexOf(a.state))
  const [error] = newestFirst(reports.flatMap(({ lastError }) => lastError ?? []))
  const parts = reports.flatMap(({ broker, topics, tasks }) => [...topics, ...tasks].map((part) => ({ ...part, broker })))
  return card(name, [
    error && notice(worst.state === 'failing' ? 'warn' : 'neutral', 'Last error:', error.reason, ' (', ago(error.time), ')'),
    definition,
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

/** @param {AbortSignal} closed @param {Cluster} cluster */
export function bridgesPage (closed, cluster) {
  /** @type {Poll<{bridges?: Definition[]}>} */
  const config = new Poll(closed, () => get('config'), 10000)
  const definition = (/** @type {string} */ name) => config.value?.bridges?.filter((bridge) => bridge.name === name).map((bridge) => routes(bridge, cluster))
  return () => [
    heading('Bridges', 'Bridges exchange messages with Kafka and with other MQTT brokers.'),
    loaded(cluster.poll, ({ brokers, missing }) => {
      const reports = brokers.flatMap(({ status, bridges }) => bridges.map((bridge) => ({ ...bridge, broker: status.member })))
      const names = [...new Set(reports.map(({ name }) => name))]
      return [
        missingBrokers(missing),
        names.length
          ? names.map((name) => bridgeCard(name, definition(name), reports.filter((report) => report.name === name)))
          : h('section.card', {}, empty('No bridges', 'Define a bridge under "bridges" in the broker config or in the MqttCluster.'))
      ]
    })
  ]
}
