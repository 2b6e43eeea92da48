// The event timeline of a client.

import { get } from '../api/http.js'
import { Poll } from '../api/poll.js'
import { h } from '../ui/dom.js'
import { clock, count, words } from '../ui/format.js'
import { literal } from '../ui/text.js'
import { badge, card, empty, loaded, marker, missingBrokers, timestamp } from '../ui/widgets.js'
/** @import { ClientEvent, ClientEvents } from '../api/documents.js' */
/** @import { Tone } from '../ui/widgets.js' */

/** The color of each kind of event and trace entry. @type {Record<string, Tone | undefined>} */
export const EVENT_TONES = {
  connected: 'good',
  subscribed: 'good',
  acknowledged: 'good',
  takenOver: 'warn',
  sessionExpired: 'warn',
  unacknowledged: 'warn',
  storeFailed: 'bad',
  rejected: 'bad',
  denied: 'bad',
  dropped: 'bad'
}

/** @param {ClientEvent} event */
function eventItem ({ kind, time, lastTime, count: repeats, broker, reason, address, topic, rule }) {
  const context = [`Broker ${broker}`, address && `from ${address}`, rule && !reason.includes(rule) && rule]
  return h('li', { key: `${time} ${kind} ${topic}` }, marker(EVENT_TONES[kind] ?? 'neutral'), h('div', {},
    h('div.row', {}, h('strong', {}, words(kind)), topic && literal(topic),
      repeats > 1 && badge(`${count(repeats)} times until ${clock(lastTime)}`), timestamp(time)),
    h('p.sentence', {}, reason),
    h('p.note', {}, context.filter(Boolean).join(' · '))))
}

/** @param {AbortSignal} closed @param {string} client */
export function eventTimeline (closed, client) {
  /** @type {Poll<ClientEvents>} */
  const poll = new Poll(closed, () => get('events', { client }))
  return () => card('Events', loaded(poll, ({ events, missing }) => [
    missingBrokers(missing),
    events.length
      ? h('ol.timeline.limited', { tabindex: 0 }, events.toReversed().map(eventItem))
      : empty('No recent events', 'Brokers keep a limited number of events in memory. Client IDs are case-sensitive.')
  ]), poll.value && h('span.note', {}, 'Newest first · complete since ', timestamp(poll.value.completeSince)))
}
