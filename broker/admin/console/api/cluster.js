// Polls `/v1/overview` for all pages, and keeps the samples of the charts.

import { redraw } from '../ui/dom.js'
import { sum } from '../ui/format.js'
import { get } from './http.js'
import { Poll } from './poll.js'
import { intervalsBetween, percentile99, rate } from './rates.js'
/** @import { History, Overview, Sample } from './documents.js' */
/** @import { Change, Interval } from './rates.js' */

const HISTORY_MS = 3600000
/** A longer pause between two samples interrupts the lines. */
const GAP_MS = 30000

/** @param {Pick<Sample, 'connections' | 'sessions' | 'backlog'>[]} brokers @param {Change[]} intervals */
const measure = (brokers, intervals) => ({
  connections: sum(brokers, ({ connections }) => connections),
  sessions: sum(brokers, ({ sessions }) => sessions),
  backlog: sum(brokers, ({ backlog }) => backlog),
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

  /** Fills a gap with the samples of the brokers. @param {History} history @param {number} from @param {number} to */
  #fill ({ brokers, timeMs }, from, to) {
    // The clock of the browser can differ from the clocks of the brokers.
    const offset = Date.now() - timeMs
    const all = brokers.flatMap((samples) => samples.map((now, index) => ({ now, before: samples[index - 1] })))
    const filled = [...new Set(all.map(({ now }) => now.timeMs))].map((time) => {
      const changes = all.filter(({ now }) => now.timeMs === time)
      return { time: time + offset, ...measure(changes.map(({ now }) => now), changes.filter(({ before }) => before)) }
    }).filter(({ time }) => time > from && time < to)
    this.samples = [...this.samples.filter(({ time }) => time !== to - 1 || !filled.length), ...filled].sort((a, b) => a.time - b.time)
    redraw()
  }

  /** @param {Overview} overview */
  #record (overview) {
    const time = Date.now()
    const pause = Math.abs(time - (this.samples.at(-1)?.time ?? 0))
    // A refresh after a change can follow a sample immediately, which would give an inexact rate.
    if (pause < 1000) return overview
    this.samples = this.samples.filter((sample) => sample.time > time - HISTORY_MS && sample.time < time)
    if (pause > GAP_MS) {
      this.samples.push({ time: time - 1 })
      // Without the history, the charts keep the gap.
      get('overview/history').then((history) => this.#fill(history, time - pause, time), () => {})
    }
    this.intervals = pause > GAP_MS ? [] : intervalsBetween(this.#sampled, overview)
    this.samples.push({ time, ...measure(overview.brokers.map(({ status, gauges }) => ({ ...gauges, connections: status.connections })), this.intervals) })
    this.#sampled = overview
    return overview
  }
}
