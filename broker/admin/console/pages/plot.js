// Plots the numbers in the messages of a live tail. Each topic and each numeric JSON field is one series.

import { chart } from '../ui/chart.js'
import { h } from '../ui/dom.js'
import { field, select } from '../ui/forms.js'

const [MAX_SERIES, MAX_POINTS, MAX_DEPTH] = [64, 1000, 4]
const DECIMAL = /^\s*[+-]?(\d+(\.\d*)?|\.\d+)(e[+-]?\d+)?\s*$/i

/** @param {unknown} value @param {string[]} path @returns {[string[], number][]} */
function numbers (value, path = []) {
  if (typeof value === 'number' || (typeof value === 'string' && DECIMAL.test(value))) return Math.abs(Number(value)) < 1e300 ? [[path, Number(value)]] : []
  if (!value || typeof value !== 'object' || path.length === MAX_DEPTH) return []
  return Object.entries(value).slice(0, MAX_SERIES).flatMap(([key, inner]) => numbers(inner, [...path, key]))
}

/** @param {string} text */
function parse (text) {
  try {
    return JSON.parse(text)
  } catch {
    return text
  }
}

export class Plot {
  /** @type {Map<string, {label: string, points: {time: number, value: number}[]}>} */
  #series = new Map()
  #selected = 0

  /** @param {{topic: string, time: string, payloadText?: string}} message */
  add ({ topic, time, payloadText = '' }) {
    for (const [path, value] of numbers(parse(payloadText))) {
      const key = JSON.stringify([topic, path])
      if (!this.#series.has(key) && this.#series.size < MAX_SERIES) {
        this.#series.set(key, { label: [topic, path.join('.')].filter(Boolean).join(': ').slice(-80), points: [] })
      }
      const points = this.#series.get(key)?.points ?? []
      if (points.push({ time: Math.max(Date.parse(time), points.at(-1)?.time ?? 0), value }) > MAX_POINTS) points.shift()
    }
  }

  view () {
    const all = [...this.#series.values()]
    if (!all.length) return undefined
    const { label, points } = all[this.#selected]
    const oninput = (/** @type {{target: HTMLSelectElement}} */ { target }) => { this.#selected = Number(target.value) }
    return h('div.padded.stack', {},
      all.length > 1 && field('Value to plot', select('series', Object.fromEntries(all.map(({ label }, index) => [index, label])), { value: this.#selected, oninput })),
      chart('Plot', points, { [label]: ({ value }) => value }, (value) => String(Number(value.toPrecision(12))), 'fit'))
  }
}
