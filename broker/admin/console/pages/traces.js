// Starts traces and shows their entries.

import { get, request, segment } from '../api/http.js'
import { Poll } from '../api/poll.js'
import { href } from '../location.js'
import { actionButton } from '../ui/dialog.js'
import { h } from '../ui/dom.js'
import { count, words } from '../ui/format.js'
import { checkbox, field, input, select } from '../ui/forms.js'
import { literal } from '../ui/text.js'
import { ago, backLink, badge, card, clientLink, empty, facts, heading, loaded, missingBrokers, remaining, table, timestamp } from '../ui/widgets.js'
import { EVENT_TONES } from './events.js'
import { messageButton } from './message.js'
/** @import { Trace, TraceList, TracePage } from '../api/documents.js' */
/** @import { View } from '../ui/dom.js' */

const DURATIONS = { 60: '1 minute', 300: '5 minutes', 3600: '1 hour', 86400: '1 day' }
const KEPT_ENTRIES = 500
const PAGES_PER_REFRESH = 10

/** @param {{client?: string, filter?: string}} initial */
export const traceButton = (initial) => actionButton({
  label: 'Start trace',
  title: 'Start a trace',
  body: [
    h('p', {}, 'A trace records each step of the matching messages on all brokers. Enter a client ID, a topic filter or both.'),
    field('Client ID', input('client', { value: initial.client })),
    h('div.fields', {},
      field('Topic filter', input('filter', { value: initial.filter })),
      field('Duration', select('seconds', DURATIONS, { value: 300 }))),
    checkbox('Record payloads', 'payloads')
  ],
  run: async ({ client, filter, seconds, payloads }) => {
    const body = { client: client || undefined, filter: filter || undefined, durationSecs: Number(seconds), payloads: Boolean(payloads) }
    location.hash = href('traces', { id: (await request('POST', 'traces', body)).id })
  },
  done: 'Trace started'
})

/** @param {string} id */
const deleteButton = (id) => actionButton({
  label: 'Delete',
  title: 'Delete this trace?',
  body: h('p', {}, 'The brokers stop recording and delete the entries.'),
  destructive: true,
  run: async () => {
    await request('DELETE', `traces/${segment(id)}`)
    location.hash = href('traces')
  },
  done: 'Trace deleted'
})

/** @type {Record<string, (trace: Trace) => View>} */
const PROPERTIES = {
  State: ({ running }) => running ? badge('Recording', 'good') : badge('Finished'),
  Client: ({ client }) => client && clientLink(client),
  Filter: ({ filter }) => filter && literal(filter),
  Payloads: ({ payloads }) => payloads ? 'Recorded' : 'Not recorded',
  Start: ({ startedAt }) => ago(startedAt),
  End: ({ running, endsAt }) => running ? remaining(endsAt) : ago(endsAt)
}

/** @param {AbortSignal} closed */
export function tracesPage (closed) {
  /** @type {Poll<TraceList>} */
  const poll = new Poll(closed, () => get('traces'))
  return () => [
    heading('Traces', 'A trace records one client or topic filter for a limited time.', traceButton({})),
    h('section.card', {}, loaded(poll, ({ traces, missing }) => [
      missingBrokers(missing),
      table(traces.toReversed(), ({ id }) => id, {
        Trace: ({ id }) => h('a', { href: href('traces', { id }) }, literal(id)),
        ...PROPERTIES,
        '>Actions': ({ id }) => deleteButton(id)
      }, empty('No traces', 'Start a trace to follow messages from the publish to the acknowledgment.'))
    ]))
  ]
}

/**
 * Appends the new entries to those of `previous`. `total` counts all entries that were read.
 * @param {string} id @param {TracePage & {total: number} | undefined} previous
 */
async function readEntries (id, previous) {
  for (let pages = 1; ; pages++) {
    /** @type {TracePage} */
    const page = await get(`traces/${segment(id)}`, { after: previous?.next, limit: 1000 })
    previous = {
      ...page,
      entries: [...previous?.entries ?? [], ...page.entries].slice(-KEPT_ENTRIES),
      skipped: page.skipped + (previous?.skipped ?? 0),
      total: page.entries.length + (previous?.total ?? 0)
    }
    if (!page.more || pages === PAGES_PER_REFRESH) return previous
  }
}

/** @param {AbortSignal} closed @param {string} id */
export function tracePage (closed, id) {
  let paused = false
  /** @type {Poll<TracePage & {total: number}>} */
  const poll = new Poll(closed, async () => paused && poll.value ? poll.value : readEntries(id, poll.value), 1000)
  return () => [
    backLink('traces', 'Traces'),
    heading('Trace', literal(id), deleteButton(id)),
    loaded(poll, ({ trace, entries, skipped, total, missing }) => [
      missingBrokers(missing),
      h('section.card', {}, facts(Object.fromEntries(Object.entries(PROPERTIES).map(([label, show]) => [label, show(trace)])))),
      card('Entries', table(entries.toReversed().map((entry, index) => ({ ...entry, key: total - index })), ({ key }) => key, {
        Time: ({ time }) => timestamp(time),
        Step: ({ kind }) => badge(words(kind), EVENT_TONES[kind]),
        Broker: ({ broker }) => broker,
        Client: ({ client }) => clientLink(client),
        Topic: ({ topic }) => topic && literal(topic),
        Detail: ({ detail }) => h('div.wrap', {}, detail),
        ...trace.payloads && { Payload: ({ message, topic }) => h('div.short', {}, message && messageButton({ ...message, topic })) }
      }, empty('No entries', trace.running ? 'Matching messages and events appear here.' : 'Nothing matched during the recording.')),
      skipped > 0 && badge(`${count(skipped)} skipped`, 'warn'),
      h('span.note', {}, `Newest ${count(entries.length)} of ${count(total)}`),
      h('button', { onclick: () => { paused = !paused } }, paused ? 'Resume' : 'Pause'))
    ])
  ]
}
