// The topics page: the tree, the retained message of the selected topic, the live tail and publishing.

import { find, request, segment } from '../api/http.js'
import { Poll } from '../api/poll.js'
import { href, parameter, setParameters } from '../location.js'
import { actionButton } from '../ui/dialog.js'
import { h } from '../ui/dom.js'
import { bytes } from '../ui/format.js'
import { checkbox, field, input, select } from '../ui/forms.js'
import { literal, payloadBlock } from '../ui/text.js'
import { ago, card, clientLink, facts, heading, loaded, remaining, topicLink } from '../ui/widgets.js'
import { subscribersButton } from './subscribers.js'
import { deleteSubtreeButton } from './subtree.js'
import { Tail } from './tail.js'
import { TopicTree } from './topic-tree.js'
import { traceButton } from './traces.js'
/** @import { RetainedMessage } from '../api/documents.js' */

/** @param {string | undefined} selected */
const publishButton = (selected) => actionButton({
  label: 'Publish',
  title: 'Publish a message',
  body: [
    field('Topic', input('topic', { value: selected, required: true })),
    field('Payload', h('textarea', { name: 'payload', rows: 5, spellcheck: 'false' })),
    h('div.fields', {},
      field('Encoding', select('encoding', { payloadText: 'Text', payloadBase64: 'Base64' })),
      field('QoS', select('qos', { 0: '0: at most once', 1: '1: at least once', 2: '2: exactly once' }, { value: 1 }))),
    checkbox('Retain, and replace the retained message of the topic', 'retain')
  ],
  run: ({ topic, payload, encoding, qos, retain }) => request('POST', 'publish', {
    topic,
    [encoding]: encoding === 'payloadBase64' ? payload.replace(/\s/g, '') : payload,
    qos: Number(qos),
    retain: Boolean(retain)
  }).then(({ hasReceivers }) => ({ note: hasReceivers ? '' : 'No subscription matches the topic.' })),
  done: 'Message published'
})

/** @param {string} topic */
const deleteButton = (topic) => actionButton({
  label: 'Delete',
  title: 'Delete this retained message?',
  body: h('p', {}, 'This permanently deletes the retained message of ', literal(topic), '. Subscribers are not notified.'),
  destructive: true,
  run: () => request('DELETE', `retained/${segment(topic)}`),
  done: 'Retained message deleted'
})

/** @param {RetainedMessage} message */
function retainedMessage (message) {
  const { contentType, responseTopic, userProperties } = message.properties ?? {}
  return h('div.padded.stack', {}, payloadBlock(message), facts({
    Publisher: clientLink(message.publisher),
    Retained: ago(message.publishTime),
    QoS: message.qos,
    Size: bytes(message.payloadBytes),
    Expires: remaining(message.expiryTime),
    'Content type': contentType && literal(contentType),
    'Response topic': responseTopic && topicLink(responseTopic),
    'User properties': Boolean(userProperties?.length) &&
      userProperties?.slice(0, 64).map(({ name, value }) => h('p', {}, literal(name), ': ', literal(value)))
  }))
}

/** @param {AbortSignal} closed */
export function topicsPage (closed) {
  /** @type {Poll<RetainedMessage | null>} */
  const retained = new Poll(closed, async () => {
    const topic = parameter('topic')
    return topic ? find(`retained/${segment(topic)}`) : null
  })
  const tail = new Tail(closed, parameter('topic') || '#')
  const tree = new TopicTree(closed, ({ topic, hasChildren }) => {
    setParameters({ topic })
    retained.restart()
    tail.suggest(hasChildren ? `${topic}/#` : topic)
  })
  return () => {
    const topic = parameter('topic')
    return [
      heading('Topics', 'Topics with a retained message or a recent publish.', traceButton({ filter: tail.filter }), publishButton(topic)),
      h('div.columns.uneven', {}, tree.view(), h('div.stack', {},
        topic && card(literal(topic, 200),
          loaded(retained, (message) => message ? retainedMessage(message) : h('p.padded.muted', {}, 'This topic has no retained message.')),
          h('a.button', { href: href('why', { topic }) }, 'Why'),
            subscribersButton(topic),
            topic.split('/')[0] !== '$SYS' && deleteSubtreeButton(topic),
          Boolean(retained.value) && !retained.outdated && !topic.startsWith('$SYS/') && deleteButton(topic)),
        tail.view()))
    ]
  }
}
