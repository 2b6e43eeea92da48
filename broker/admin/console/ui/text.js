// Displays the text and bytes that MQTT clients choose: client IDs, usernames, topics and payloads.

import { h } from './dom.js'
import { bytes, count, escapeCharacter } from './format.js'

const INVISIBLE = /((?! )[\p{Cc}\p{Cf}\p{Z}]|^ | $)/u
const PAYLOAD_CHARACTERS = 16384
const DUMP_BYTES = 1024

/** @typedef {{payloadText?: string, payloadBase64?: string, payloadBytes?: number}} Payload */

/** Shows invisible characters as escapes, and shortens a long value. @param {string} value */
export function literal (value, limit = 80) {
  if (value === '') return h('span.muted', {}, '(empty)')
  const parts = value.slice(0, limit).replace(/\p{Surrogate}$/u, '').split(INVISIBLE)
  return h('bdi.literal', { dir: 'ltr' },
    parts.map((part, index) => index % 2 ? h('span.escape', {}, escapeCharacter(part)) : part),
    value.length > limit && h('span.muted', { title: `${count(value.length)} characters` }, '…'))
}

/** @param {string} base64 @param {number} limit */
function hex (base64, limit) {
  const binary = atob(base64.slice(0, 4 * limit)).slice(0, limit)
  return Array.from(binary, (byte) => byte.charCodeAt(0).toString(16).padStart(2, '0'))
}

/** The start of a payload on one line. @param {Payload} message */
export function payloadPreview ({ payloadText, payloadBase64 }, limit = 120) {
  if (payloadText !== undefined) return literal(payloadText.slice(0, 4 * limit).replace(/\r?\n\s*/g, ' '), limit)
  if (payloadBase64 === undefined) return undefined
  return h('span.literal', {}, h('span.escape', {}, 'binary'), ' ', hex(payloadBase64, 12).join(' '), payloadBase64.length > 16 && '…')
}

/** Changes only the whitespace of a JSON text, because a round trip would round large numbers. @param {string} text */
function indentJson (text) {
  try {
    JSON.parse(text)
  } catch {
    return text
  }
  let depth = 0
  const line = () => '\n' + '  '.repeat(Math.min(depth, 16))
  return text.replace(/"(?:[^"\\]|\\.)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    const [opens, closes] = [token === '{' || token === '[', token === '}' || token === ']']
    depth += Number(opens) - Number(closes)
    if (opens || token === ',') return token + line()
    if (closes) return line() + token
    return token === ':' ? ': ' : token.trim()
  })
}

/** A payload as text, as indented JSON or as a hex dump. @param {Payload} message */
export function payloadBlock ({ payloadText, payloadBase64 = '', payloadBytes }) {
  payloadBytes ??= payloadText === undefined ? atob(payloadBase64).length : new TextEncoder().encode(payloadText).length
  const text = payloadText?.slice(0, PAYLOAD_CHARACTERS)
  const dump = hex(payloadBase64, DUMP_BYTES)
  const shown = text === undefined ? dump.length : new TextEncoder().encode(text).length
  const content = text === undefined ? dump.join(' ').replace(/(.{47}) /g, '$1\n') : indentJson(text)
  return [
    h('pre.payload', { tabindex: 0 }, content || h('span.muted', {}, '(empty)')),
    text === undefined && shown > 0 && h('p.note', {}, 'The payload is not UTF-8, so it is shown in hexadecimal.'),
    shown < payloadBytes && h('p.note', {}, `Showing the first ${bytes(shown)} of ${bytes(payloadBytes)}.`)
  ]
}
