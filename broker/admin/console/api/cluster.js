// Polls `/v1/overview` for all pages, and keeps the samples of the charts.

import { sum } from '../ui/format.js'
import { get } from './http.js'
import { Poll } from './poll.js'
import { intervalsBetween, percentile99, rate } from './rates.js'
/** @import { Overview } from './documents.js' */
/** @import { Interval } from './rates.js' */

const HISTORY_MS = 600000
/** A longer pause between two samples interrupts the lines. */
const GAP_MS = 30000

/** @param {Overview} overview @param {Interval[]} intervals */
const measure = ({ brokers }, intervals) => ({
  connections: sum(brokers, ({ status }) => status.connections),
  sessions: sum(brokers, ({ gauges }) => gauges.sessions),
  backlog: sum(brokers, ({ gauges }) => gauges.backlog),
  opened: rate(intervals, 'connectionsOpened'),
  received: rate(intervals, 'messagesReceived'),
  sent: rate(intervals, 'messagesSent'),
  dropped: rate(intervals, 'messagesDropped'),
  bytesReceived: rate(intervals, 'bytesReceived'),
  bytesSent: rate(intervals, 'bytesSent'),
  acknowledgement: percentile99(intervals, 'acknowledgementLatency'),
  delivery: percentile99(intervals, 'deliveryLatency')
})

export class Cluster {
  /** @type {({time: number} & Partial<ReturnType<typeof measure>>)[]} */
  samples = []
  /** @type {Interval[]} */
  intervals = []
  /** @type {Overview | undefined} */
  #sampled

  /** @param {AbortSignal} signal */
  constructor (signal) {
    /** @type {Poll<Overview>} */
    this.poll = new Poll(signal, async () => this.#record(await get('overview')), 2000)
  }

  /** @param {Overview} overview */
  #record (overview) {
    const time = Date.now()
    const pause = Math.abs(time - (this.samples.at(-1)?.time ?? 0))
    // A refresh after a change can follow a sample immediately, which would give an inexact rate.
    if (pause < 1000) return overview
    this.samples = this.samples.filter((sample) => sample.time > time - HISTORY_MS && sample.time < time)
    if (pause > GAP_MS) this.samples.push({ time: time - 1 })
    this.intervals = pause > GAP_MS ? [] : intervalsBetween(this.#sampled, overview)
    this.samples.push({ time, ...measure(overview, this.intervals) })
    this.#sampled = overview
    return overview
  }
}
