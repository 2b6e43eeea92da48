// Form controls. A control keeps the user's input until its `value` attribute changes.

import { h } from './dom.js'
/** @import { Attributes, View } from './dom.js' */

/** @typedef {Record<string, string>} Values */

/** @param {string} classes @param {(values: Values) => unknown} submit @param {View[]} children */
export const form = (classes, submit, ...children) => h(`form.${classes}`, {
  onsubmit: (/** @type {SubmitEvent & {target: HTMLFormElement}} */ event) => {
    event.preventDefault()
    submit(Object.fromEntries(Array.from(new FormData(event.target), ([name, value]) => [name, String(value)])))
  }
}, children)

/** @param {string} name @param {Attributes} [attributes] */
export const input = (name, attributes) =>
  h('input', { name, autocomplete: 'off', autocapitalize: 'off', spellcheck: 'false', ...attributes })

/** @param {string} name @param {Values} options The labels by value. @param {Attributes} [attributes] */
export const select = (name, options, attributes) =>
  h('select', { name, ...attributes }, Object.entries(options).map(([value, label]) => h('option', { key: value, value }, label)))

/** @param {string} label @param {View} control */
export const field = (label, control) => h('label.field', {}, h('span', {}, label), control)

/** @param {string} label @param {string} name */
export const checkbox = (label, name) => h('label.row', {}, h('input', { name, type: 'checkbox' }), label)
