// A line chart over time. The legend shows the latest values, or the values at the pointer.

import { h } from './dom.js'
import { NONE, clock } from './format.js'

const [WIDTH, HEIGHT] = [600, 100]
const MIN_SPAN_MS = 20000
/** The pointer position from 0 to 1, which all charts share. @type {number | undefined} */
let pointer

/** Rounds up to a number whose half is also a round number. @param {number} value */
function axisMaximum (value) {
  const magnitude = 10 ** Math.floor(Math.log10(value))
  return magnitude * ([1, 2, 4, 6, 8].find((step) => step * magnitude >= value) ?? 10)
}

/** @param {number[]} values */
function fittedAxis (values) {
  const [low, high] = [Math.min(...values), Math.max(...values)]
  const margin = low === high ? Math.abs(low) || 1 : 0
  return [low - margin, high + margin]
}

/** The line and the area of a series. An undefined point interrupts both. @param {(number[] | undefined)[]} points */
function paths (points) {
  let [line, area] = ['', '']
  points.forEach((point, index) => {
    if (!point) return
    const [x, y] = point.map((value) => value.toFixed(1))
    line += `${points[index - 1] ? '' : `M${x} ${y}`}L${x} ${y}`
    area += `${points[index - 1] ? '' : `M${x} ${HEIGHT}`}L${x} ${y}${points[index + 1] ? '' : `V${HEIGHT}z`}`
  })
  return { line, area }
}

/** @param {PointerEvent & {currentTarget: Element}} event */
function onpointermove ({ clientX, currentTarget }) {
  const { left, width } = currentTarget.getBoundingClientRect()
  pointer = (clientX - left) / width
}

/**
 * @template {{time: number}} T
 * @param {string} title
 * @param {T[]} samples At least one sample, oldest first.
 * @param {Record<string, (sample: T) => number | undefined>} series The values by label.
 * @param {(value: number) => string} format
 * @param {number | 'fit'} smallestAxis With `fit`, the axis spans only the values.
 */
export function chart (title, samples, series, format, smallestAxis = 2) {
  const last = samples[samples.length - 1]
  const span = Math.max(MIN_SPAN_MS, last.time - samples[0].time)
  const x = (/** @type {T} */ sample) => WIDTH * (1 - (last.time - sample.time) / span)
  const selected = samples.find((sample) => x(sample) >= (pointer ?? 1) * WIDTH) ?? last
  const readers = Object.values(series)
  const values = readers.flatMap((read) => samples.flatMap((sample) => read(sample) ?? []))
  const [bottom, top] = smallestAxis === 'fit' ? fittedAxis(values) : [0, axisMaximum(Math.max(smallestAxis, ...values))]
  const lines = readers.map((read, index) => {
    const { line, area } = paths(samples.map((sample) => {
      const value = read(sample)
      return value === undefined ? undefined : [x(sample), HEIGHT * (top - value) / (top - bottom)]
    }))
    return [h(`path.area.series-${index}`, { d: area }), h(`path.line.series-${index}`, { d: line })]
  })
  const plot = { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: 'none', onpointermove, onpointerleave: () => { pointer = undefined } }
  return h('section.card.chart', { 'aria-label': title },
    h('h2', {}, title, pointer !== undefined && h('span.muted', {}, ` at ${clock(selected.time)}`)),
    h('dl.legend', {}, Object.entries(series).map(([label, read], index) => {
      const value = read(selected)
      return h(`div.series-${index}`, {}, h('dt', {}, label), h('dd', {}, value === undefined ? NONE : format(value)))
    })),
    h('div.plot', { 'aria-hidden': 'true' },
      h('div.y-axis', {}, [format(top), format((top + bottom) / 2), bottom ? format(bottom) : '0'].map((label) => h('span', {}, label))),
      h('svg', plot, h('path.grid', { d: [0, HEIGHT / 2, HEIGHT].map((y) => `M0 ${y}H${WIDTH}`).join('') }), lines,
        pointer !== undefined && h('path.cursor', { d: `M${x(selected)} 0V${HEIGHT}` })),
      h('div.x-axis', {}, [1, 0.5, 0].map((part) => h('span', {}, clock(last.time - part * span))))))
}
