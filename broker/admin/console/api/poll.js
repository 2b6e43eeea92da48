// Reloads a value at an interval while its page is open and the tab is visible.

import { redraw } from '../ui/dom.js'
import { ApiError } from './http.js'

/** Reloads everything on the page after a change. */
export const refreshAll = () => dispatchEvent(new Event('refresh'))

/** @template T */
export class Poll {
  /** The latest value. It remains after an error. @type {T | undefined} */
  value
  /** @type {ApiError | undefined} */
  error
  loadTime = 0
  /** Whether `value` belongs to previous parameters. */
  outdated = false
  #timer = 0
  #round = 0

  /** @param {AbortSignal} signal Stops the polling. @param {() => Promise<T>} load @param {number} intervalMs 0 loads once. */
  constructor (signal, load, intervalMs = 3000) {
    this.signal = signal
    this.load = load
    this.intervalMs = intervalMs
    document.addEventListener('visibilitychange', () => (intervalMs || !this.loadTime) && this.refresh(), { signal })
    addEventListener('refresh', () => this.refresh(), { signal })
    queueMicrotask(() => this.refresh())
  }

  /** Loads the value after its parameters have changed. */
  restart () {
    this.outdated = true
    return this.refresh()
  }

  async refresh () {
    clearTimeout(this.#timer)
    if (this.signal.aborted || document.hidden) return
    const [round, start] = [++this.#round, performance.now()]
    const [result] = await Promise.allSettled([Promise.resolve().then(this.load)])
    if (round !== this.#round || this.signal.aborted) return
    if (result.status === 'fulfilled') {
      this.value = result.value
      this.error = undefined
      this.loadTime = Date.now()
    } else {
      this.error = ApiError.from(result.reason)
      if (this.outdated) this.value = undefined
    }
    this.outdated = false
    redraw()
    // An expensive request, such as a search among a million clients, is repeated less often.
    const pause = Math.max(this.intervalMs, Math.min(15000, 4 * (performance.now() - start)))
    if (this.intervalMs) this.#timer = setTimeout(() => this.refresh(), pause)
  }
}
