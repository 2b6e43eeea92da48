// Computes rates and latency percentiles from two responses of `/v1/overview`.

import { sum } from '../ui/format.js'
/** @import { BrokerOverview, Counters, Overview } from './documents.js' */

/** @typedef {{before: BrokerOverview, now: BrokerOverview}} Interval */
/** @typedef {Pick<BrokerOverview, 'uptimeMs' | 'counters' | 'acknowledgementLatency' | 'deliveryLatency'>} Totals */
/** @typedef {{before: Totals, now: Totals}} Change */

/** Omits brokers that were missing or have restarted. @param {Overview | undefined} previous @param {Overview} latest */
export const intervalsBetween = (previous, latest) => latest.brokers.flatMap((now) => {
  const { member, incarnation } = now.status
  const before = previous?.brokers.find(({ status }) => status.member === member && status.incarnation === incarnation)
  return before && before.uptimeMs < now.uptimeMs ? [{ before, now }] : []
})

/** The increase per second on all brokers. @param {Change[]} intervals @param {keyof Counters} name */
export function rate (intervals, name) {
  if (intervals.length === 0) return undefined
  return sum(intervals, ({ before, now }) =>
    1000 * Math.max(0, now.counters[name] - before.counters[name]) / (now.uptimeMs - before.uptimeMs))
}

/**
 * The 99th percentile in seconds, interpolated within its bucket. It is at most the highest bound.
 * @param {Change[]} intervals @param {'acknowledgementLatency' | 'deliveryLatency'} name
 */
export function percentile99 (intervals, name) {
  const rank = 0.99 * sum(intervals, ({ before, now }) => now[name].count - before[name].count)
  if (rank <= 0) return undefined
  let [lower, below] = [0, 0]
  for (const upper of intervals[0].now[name].boundsMicros) {
    const upTo = (/** @type {Totals} */ { [name]: histogram }) =>
      histogram.cumulativeCounts[histogram.boundsMicros.findLastIndex((bound) => bound <= upper)] ?? 0
    const within = sum(intervals, ({ before, now }) => upTo(now) - upTo(before))
    if (within >= rank) return (lower + (upper - lower) * (rank - below) / (within - below)) / 1e6
    lower = upper
    below = within
  }
  return lower / 1e6
}
