// Streams with their partitions, consumers and latest messages.

import { get, request, segment } from '../api/http.js'
import { Poll } from '../api/poll.js'
import { href } from '../location.js'
import { actionButton } from '../ui/dialog.js'
import { h } from '../ui/dom.js'
import { bytes, count, sum } from '../ui/format.js'
import { field, input } from '../ui/forms.js'
import { PagedList } from '../ui/list.js'
import { literal } from '../ui/text.js'
import { ago, backLink, badge, card, empty, facts, heading, loaded, table, timestamp, topicLink } from '../ui/widgets.js'
import { messageButton } from './message.js'
/** @import { Stream, StreamConsumer, StreamMessage, StreamStatus } from '../api/documents.js' */

/** @param {Stream} definition */
function retentionOf ({ retention, archive, hotBytes }) {
  const limits = { ...!archive && { time: '7d', bytes: hotBytes }, ...retention }
  return [limits.time, limits.bytes && bytes(limits.bytes)].filter(Boolean).join(' or ') || 'Unlimited'
}

/** @param {Stream} definition */
const filtersOf = ({ filters }) => filters[0] === '$tidemill/buffer'
  ? badge('Bridge buffer')
  : h('div.wrap', {}, filters.map((filter, index) => [index > 0 && ', ', literal(filter)]))

/** @param {AbortSignal} closed */
export function streamsPage (closed) {
  /** @type {Poll<{streams: (Stream & {name: string})[]}>} */
  const poll = new Poll(closed, () => get('streams'), 10000)
  return () => [
    heading('Streams', 'Streams store the messages of their topics for consumers and for replay.'),
    h('section.card', {}, loaded(poll, ({ streams }) => table(streams, ({ name }) => name, {
      Stream: ({ name }) => h('a', { href: href('streams', { id: name }) }, literal(name)),
      Filters: filtersOf,
      'Ordering key': ({ key }) => key,
      Retention: retentionOf,
      Archive: ({ archive }) => archive ? 'Yes' : 'No',
      '>Partitions': ({ partitions }) => partitions
    }, empty('No streams', 'Define a stream under "streams" in the broker config or in the MqttCluster.'))))
  ]
}

/** @param {string} path @param {string} consumer */
const consumerActions = (path, consumer) => [
  actionButton({
    label: 'Reset',
    title: 'Reset this consumer?',
    body: [
      h('p', {}, 'Stop the workers of ', literal(consumer), ' first. They will receive all messages after the new position.'),
      field('Position: earliest, latest or an RFC 3339 time', input('last', { value: 'earliest', required: true }))
    ],
    destructive: true,
    run: ({ last }) => request('POST', `${path}/reset-consumer`, { consumer, last: last.trim() }),
    done: 'Consumer reset'
  }),
  ' ',
  actionButton({
    label: 'Delete',
    title: 'Delete this consumer?',
    body: h('p', {}, 'This permanently deletes the position of ', literal(consumer), '. The messages remain in the stream.'),
    destructive: true,
    run: () => request('DELETE', `${path}/consumers/${segment(consumer)}`),
    done: 'Consumer deleted'
  })
]

/** @param {string} path @param {string} name */
const purgeButton = (path, name) => actionButton({
  label: 'Purge',
  title: 'Purge this stream?',
  body: [
    h('p', {}, 'This permanently deletes all messages of ', literal(name), ', including its archive.'),
    field('Enter the stream name to confirm', input('name', { required: true, pattern: name, title: name }))
  ],
  destructive: true,
  run: () => request('POST', `${path}/purge`),
  done: 'Stream purged'
})

/** @param {StreamStatus['partitions']} partitions */
const partitionTable = (partitions) => table(partitions, ({ partition }) => partition, {
  Partition: ({ partition }) => partition,
  Owner: ({ owner }) => owner ?? undefined,
  State: ({ trouble }) => trouble ? h('div.wrap', {}, badge('Degraded', 'bad'), ' ', trouble) : badge('Healthy', 'good'),
  '>Messages in the log': ({ hotMessages }) => count(hotMessages),
  '>Log size': ({ hotBytes }) => bytes(hotBytes),
  '>Archived messages': ({ archivedMessages }) => count(archivedMessages),
  '>Archive size': ({ archivedBytes }) => bytes(archivedBytes)
})

/** @param {AbortSignal} closed @param {string} name */
export function streamPage (closed, name) {
  if (!/^[a-z0-9-]+$/.test(name)) return () => empty('Invalid stream name', 'A name consists of a-z, 0-9 and "-".')
  const path = `streams/${name}`
  /** @type {Poll<StreamStatus>} */
  const status = new Poll(closed, () => get(path))
  /** @type {PagedList<{consumers: StreamConsumer[], next?: string}>} */
  const list = new PagedList(closed, ['prefix'], (query) => get(`${path}/consumers`, query))
  /** @type {Poll<{messages: StreamMessage[]}>} */
  const latest = new Poll(closed, () => request('POST', `${path}/history`, { max: 10 }), 0)
  return () => [
    backLink('streams', 'Streams'),
    heading(literal(name), 'Stream', status.value && purgeButton(path, name)),
    loaded(status, ({ definition, partitions }) => [
      h('section.card', {}, facts({
        Filters: filtersOf(definition),
        Messages: count(sum(partitions, (partition) => partition.hotMessages + partition.archivedMessages)),
        Retention: retentionOf(definition),
        'Ordering key': definition.key,
        Deliveries: definition.deliveries,
        'Visibility timeout': definition.visibilityTimeout
      })),
      list.view([h('h2', {}, 'Consumers'), list.search('prefix', 'Name starts with')], ({ consumers }) => table(consumers, ({ name }) => name, {
        Consumer: ({ name }) => literal(name),
        '>Lag': ({ lag }) => count(lag),
        '>Unfinished': ({ unfinished }) => count(unfinished),
        '>Highest attempt': ({ highestAttempt }) => highestAttempt,
        '>Last active': ({ lastActiveAt }) => ago(lastActiveAt),
        '>Actions': ({ name }) => consumerActions(path, name)
      }, empty('No consumers found', 'The first receive request with a consumer name creates the consumer.'))),
      card('Partitions', partitionTable(partitions)),
      card('Latest messages', loaded(latest, ({ messages }) => table(messages.toReversed(), ({ id }) => id, {
        Time: ({ sentAt }) => timestamp(sentAt),
        Topic: ({ topic }) => topicLink(topic),
        Payload: (message) => messageButton({ ...message, payloadText: message.payload })
      }, empty('No messages', 'Publish to a topic that matches a filter of the stream.'))),
      h('button', { onclick: () => latest.refresh() }, 'Refresh'))
    ])
  ]
}
