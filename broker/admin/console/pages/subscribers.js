// The subscribers of the selected topic. The search visits every session, so it runs only on request.

import { get } from '../api/http.js'
import { href } from '../location.js'
import { loadingButton, showDialog } from '../ui/dialog.js'
import { h } from '../ui/dom.js'
import { words } from '../ui/format.js'
import { literal } from '../ui/text.js'
import { badge, empty, missingBrokers, table } from '../ui/widgets.js'

/** @import { Subscriber, SubscriberPage } from '../api/documents.js' */

/** @param {Subscriber} subscriber */
function link ({ kind, name }) {
  if (kind === 'bridge') return href('bridges')
  if (kind === 'stream') return href('streams', { id: name.slice('$stream/'.length) })
  return href(kind === 'group' ? 'groups' : 'clients', { id: name })
}

/** @param {string} topic */
export const subscribersButton = (topic) => loadingButton('Subscribers', async () => {
  /** @type {SubscriberPage} */
  const { subscribers, next, missing } = await get('subscribers', { topic, limit: 100 })
  showDialog('Subscribers', [
    literal(topic, 200),
    missingBrokers(missing),
    table(subscribers, ({ kind, name }) => `${kind} ${name}`, {
      Subscriber: (subscriber) => h('a', { href: link(subscriber) }, literal(subscriber.name, 30)),
      Kind: ({ kind }) => badge(words(kind), kind === 'connected' ? 'good' : 'neutral'),
      Filters: ({ filters }) => filters.map((filter) => h('p', {}, literal(filter, 30))),
      '>QoS': ({ qos }) => qos
    }, empty('No subscribers', 'No client, shared subscription, stream or bridge has a matching filter.')),
    next && h('p.note', {}, 'These are the first 100. To list all, run "tidemill subscribers TOPIC --all".')
  ])
})
