// The elements that all pages share.

import { href } from '../location.js'
import { h } from './dom.js'
import { NONE, clock, duration } from './format.js'
import { icon } from './icons.js'
import { literal } from './text.js'
/** @import { MissingBroker } from '../api/documents.js' */
/** @import { Poll } from '../api/poll.js' */
/** @import { View } from './dom.js' */

/** @typedef {'good' | 'warn' | 'bad' | 'neutral'} Tone */

/** @param {View} title @param {View} subtitle @param {View[]} actions */
export const heading = (title, subtitle, ...actions) => h('header.heading', {},
  h('div', {}, h('h1', {}, title), h('p.muted', {}, subtitle)), h('div.row', {}, actions))

/** @param {string} page @param {string} label */
export const backLink = (page, label) => h('a.back', { href: href(page) }, `← ${label}`)

/** @param {View} title @param {View} body @param {View[]} actions */
export const card = (title, body, ...actions) => h('section.card', { 'aria-label': typeof title === 'string' && title },
  h('header', {}, h('h2', {}, title), h('div.row', {}, actions)), body)

/** @param {View} label @param {Tone} tone */
export const badge = (label, tone = 'neutral') => h(`span.badge.${tone}`, {}, label)

/** @param {Tone} tone */
export const marker = (tone) => h(`span.marker.${tone}`, {}, icon(tone))

/** @param {string} title @param {View} advice */
export const empty = (title, advice) => h('div.empty', {}, h('strong', {}, title), h('p', {}, advice))

/** @param {Tone} tone @param {string} title @param {View[]} detail */
export const notice = (tone, title, ...detail) =>
  h(`div.notice.${tone}`, { role: tone === 'bad' ? 'alert' : 'status' }, h('strong', {}, title), ' ', detail)

/** @param {string} id */
export const clientLink = (id) => id ? h('a', { href: href('clients', { id }) }, literal(id, 60)) : literal(id)

/** @param {string} topic */
export const topicLink = (topic) => h('a', { href: href('topics', { topic }) }, literal(topic))

/** @param {string | undefined} time */
export function ago (time) {
  return time && h('time', { title: time }, `${duration((Date.now() - Date.parse(time)) / 1000)} ago`)
}

/** @param {string | undefined} time */
export function remaining (time) {
  return time && h('time', { title: time }, `in ${duration((Date.parse(time) - Date.now()) / 1000)}`)
}

/** @param {string} time */
export function timestamp (time) {
  const date = new Date(time)
  const day = date.toDateString() !== new Date().toDateString() && `${date.toDateString().slice(4, 10)} `
  return h('time.muted', { title: time }, day, `${clock(time)}.${String(date.getMilliseconds()).padStart(3, '0')}`)
}

/** Labelled values. Undefined values are omitted. @param {Record<string, View>} values */
export const facts = (values) => h('dl.facts', {}, Object.entries(values).map(([label, value]) =>
  value !== undefined && value !== false && h('div', {}, h('dt', {}, label), h('dd', {}, value))))

/**
 * @template T
 * @param {T[]} rows
 * @param {(row: T) => string | number} key
 * @param {Record<string, (row: T) => View>} columns The cells by heading. A leading `>` aligns the column to the right.
 * @param {View} [whenEmpty]
 */
export function table (rows, key, columns, whenEmpty) {
  if (rows.length === 0) return whenEmpty
  const entries = Object.entries(columns)
  const align = (/** @type {string} */ title) => ({ class: title.startsWith('>') && 'right' })
  return h('div.scroll', {}, h('table', {},
    h('thead', {}, h('tr', {}, entries.map(([title]) => h('th', { scope: 'col', ...align(title) }, title.replace(/^>/, ''))))),
    h('tbody', {}, rows.map((row) => h('tr', { key: key(row) },
      entries.map(([title, cell]) => h('td', align(title), cell(row) ?? h('span.muted', {}, NONE))))))))
}

/** @param {MissingBroker[]} missing */
export const missingBrokers = (missing = []) => missing.length > 0 && notice('warn', 'The data is incomplete.',
  missing.map(({ broker, reason }) => `Broker ${broker} ${reason}. `))

/**
 * Shows a polled value, or its loading, error or stale state.
 * @template T @param {Poll<T>} poll @param {(value: T) => View} view @returns {View}
 */
export function loaded (poll, view) {
  const { value, error } = poll
  const title = value === undefined ? 'Cannot load the data.' : `Showing data from ${clock(poll.loadTime)}.`
  const retry = h('button.link', { onclick: () => poll.refresh() }, 'Retry')
  return [
    error && notice(value === undefined ? 'bad' : 'warn', title, error.message, ' ', retry),
    value === undefined
      ? !error && h('div.empty', { 'aria-busy': 'true' }, 'Loading…')
      : h(error ? 'div.loaded.stale' : 'div.loaded', { 'aria-busy': String(poll.outdated) }, view(value))
  ]
}
