// Explains what happened to the last message on a topic on its way to one client.

import { get } from '../api/http.js'
import { Poll } from '../api/poll.js'
import { current, parameter, setParameters } from '../location.js'
import { h } from '../ui/dom.js'
import { bytes, words } from '../ui/format.js'
import { field, form, input } from '../ui/forms.js'
import { badge, card, clientLink, empty, facts, heading, loaded, marker, missingBrokers, timestamp, topicLink } from '../ui/widgets.js'
import { traceButton } from './traces.js'
/** @import { Explanation } from '../api/documents.js' */
/** @import { Values } from '../ui/forms.js' */
/** @import { Tone } from '../ui/widgets.js' */

/** @type {Record<Explanation['outcome'], Tone>} */
const OUTCOMES = { delivered: 'good', pending: 'warn', notDelivered: 'bad', unknown: 'neutral' }
/** @type {Record<Explanation['links'][number]['state'], [string, Tone]>} */
const STATES = {
  ok: ['Passed', 'good'],
  broken: ['Failed', 'bad'],
  pending: ['Pending', 'warn'],
  unknown: ['Unknown', 'neutral'],
  skipped: ['Not reached', 'neutral']
}

/** @param {Explanation} explanation */
const result = ({ client, topic, outcome, summary, remedy, message, links, gaps, missing, losses = [] }) => [
  missingBrokers(missing),
  h(`section.card.verdict.${outcome === 'delivered' && losses.length ? 'warn' : OUTCOMES[outcome]}`, { role: 'status' },
    badge(words(outcome), OUTCOMES[outcome]),
    h('h2', {}, summary),
    losses.map((loss) => h('p', {}, h('strong', {}, 'Loss: '), loss.summary)),
    remedy && h('p', {}, h('strong', {}, 'Remedy: '), remedy),
    h('ol.chain', { 'aria-label': 'Steps' }, links.map(({ name, state }) =>
      h(`li.${STATES[state][1]}`, {}, marker(STATES[state][1]), h('strong', {}, words(name)), h('span.note', {}, STATES[state][0]))))),
  card('Evidence', [
    facts({
      Topic: topicLink(topic),
      Subscriber: clientLink(client),
      ...message && { Publisher: clientLink(message.publisher), Published: timestamp(message.time), QoS: message.qos, Size: bytes(message.bytes) }
    }),
    h('ol.timeline', {},
      links.map(({ name, state, evidence }) => evidence.length > 0 && evidenceItem(STATES[state][1], words(name), evidence)),
      gaps.length > 0 && evidenceItem('warn', 'Unavailable evidence', gaps))
  ], traceButton({ filter: topic }))
]

/** @param {Tone} tone @param {string} title @param {string[]} lines */
const evidenceItem = (tone, title, lines) =>
  h('li', {}, marker(tone), h('div', {}, h('strong', {}, title), lines.map(evidenceLine)))

/** Shows a leading UTC time in the local time zone, like all other times. @param {string} line */
function evidenceLine (line) {
  const [, time, rest] = line.match(/^(\d{4}-[\d-]+T[\d:.]+Z): (.*)/s) ?? []
  return h('p', {}, Date.parse(time) ? [timestamp(time), ' ', rest] : line)
}

/** @param {AbortSignal} closed */
export function whyPage (closed) {
  /** @type {Poll<Explanation | null>} */
  const poll = new Poll(closed, async () => {
    const { client, topic, since } = current().parameters
    return client && topic ? get('explain', { client, topic, since }) : null
  }, 0)
  const submit = (/** @type {Values} */ values) => {
    setParameters({ ...values, since: values.since.trim() || undefined })
    poll.restart()
  }
  return () => [
    heading('Why', 'Why did a client not receive a message? The result shows the first step that failed.'),
    form('card.padded.fields', submit,
      field('Client ID of the subscriber', input('client', { value: parameter('client'), required: true })),
      field('Topic', input('topic', { value: parameter('topic'), required: true })),
      field('Since (optional)', input('since', { value: parameter('since'), placeholder: '15m, 2h or an RFC 3339 time' })),
      h('button.primary', {}, 'Explain')),
    loaded(poll, (explanation) => explanation
      ? result(explanation)
      : empty('Enter a client ID and a topic', 'The brokers check the last message on the topic: its publish, the connection, the subscriptions, the queue, the ACL and the delivery.'))
  ]
}
