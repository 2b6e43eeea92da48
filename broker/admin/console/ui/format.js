// Formats numbers, times and names as strings.

export const NONE = '–'
const exact = new Intl.NumberFormat('en', { maximumFractionDigits: 0 })
const rounded = new Intl.NumberFormat('en', { maximumSignificantDigits: 3 })
const short = new Intl.NumberFormat('en', { notation: 'compact', maximumSignificantDigits: 3 })
const timeOfDay = new Intl.DateTimeFormat('en', { timeStyle: 'medium', hourCycle: 'h23' })

/** @param {number | undefined} value */
export const count = (value) => value === undefined ? NONE : exact.format(value)

/** @param {number} value */
export const compact = (value) => value >= 10 && value < 1e4 ? count(value) : short.format(Math.round(value * 10) / 10)

/** @param {number} value @param {string} noun */
export const plural = (value, noun) => `${count(value)} ${noun}${value === 1 ? '' : 's'}`

/** @template T @param {T[]} items @param {(item: T) => number | undefined} value */
export const sum = (items, value) => items.reduce((total, item) => total + (value(item) ?? 0), 0)

/** @param {number} value */
export function bytes (value) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, value)) / 10))
  return `${rounded.format(value / 1024 ** power)} ${['B', 'KiB', 'MiB', 'GiB', 'TiB'][power]}`
}

/** @param {number} seconds */
export function duration (seconds) {
  if (seconds < 120) return `${Math.max(0, Math.round(seconds))} s`
  if (seconds < 7200) return `${Math.round(seconds / 60)} min`
  return seconds < 172800 ? `${Math.round(seconds / 3600)} h` : `${count(seconds / 86400)} days`
}

/** @param {number} seconds */
export const latency = (seconds) => seconds < 1 ? `${rounded.format(seconds * 1000)} ms` : `${rounded.format(seconds)} s`

/** The local time of day. @param {string | number} time */
export const clock = (time) => timeOfDay.format(new Date(time))

/** Converts `takenOver` to `Taken over`. @param {string} name */
export function words (name) {
  const spaced = name.replace(/(?<=[a-z])(?=[A-Z])|_/g, ' ').toLowerCase().replace(/\bid\b/, 'ID')
  return spaced.charAt(0).toUpperCase() + spaced.slice(1)
}

/** @param {string} character */
export const escapeCharacter = (character) => `\\u{${character.codePointAt(0)?.toString(16)}}`

/** Escapes control and bidirectional formatting characters, except line feeds and tabs. @param {string} text */
export const escapeInvisible = (text) => text.replace(/(?![\n\t])[\p{Cc}\p{Bidi_Control}]/gu, escapeCharacter)

/** Uses powers of 1000, which give a chart round axis labels. @param {number} value */
export function decimalBytes (value) {
  const power = Math.min(3, Math.floor(Math.log10(Math.max(1, value)) / 3))
  return `${rounded.format(value / 1000 ** power)} ${['B', 'kB', 'MB', 'GB'][power]}`
}
