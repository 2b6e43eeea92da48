// Modal dialogs, and the confirmation of changes.

import { ApiError } from '../api/http.js'
import { refreshAll } from '../api/poll.js'
import { canWrite } from '../sign-in.js'
import { h, render } from './dom.js'
import { form } from './forms.js'
import { notice } from './widgets.js'
/** @import { MissingBroker } from '../api/documents.js' */
/** @import { View } from './dom.js' */
/** @import { Values } from './forms.js' */

/**
 * @typedef {object} Action
 * @property {string} label The text of the button.
 * @property {string} title
 * @property {View} body The consequences and the form fields.
 * @property {boolean} [destructive]
 * @property {(values: Values) => Promise<{missing?: MissingBroker[], note?: string} | void>} run
 * @property {string} done The message after success.
 */

let toastTimer = 0

/** @param {string} message */
function toast (message) {
  const element = document.getElementById('toast')
  element?.replaceChildren(message)
  clearTimeout(toastTimer)
  toastTimer = setTimeout(() => element?.replaceChildren(), 6000)
}

/** @param {string} title */
function createDialog (title) {
  const dialog = document.body.appendChild(document.createElement('dialog'))
  dialog.ariaLabel = title
  dialog.onclose = () => dialog.remove()
  return dialog
}

/** @param {string} title @param {View} body */
export function showDialog (title, body) {
  const dialog = createDialog(title)
  const close = h('button', { autofocus: true, onclick: () => dialog.close() }, 'Close')
  render(dialog, h('div.stack', {}, h('h2', {}, title), body, h('footer.row', {}, close)))
  dialog.showModal()
}

/** @param {Action} action */
export function confirmAction ({ label, title, body, destructive, run, done }) {
  const dialog = createDialog(title)
  let [busy, failure] = [false, '']
  const draw = () => render(dialog, form('stack', submit, h('h2', {}, title), body,
    failure && notice('bad', 'The request failed.', failure),
    h('footer.row', {},
      h('button', { type: 'button', onclick: () => dialog.close() }, 'Cancel'),
      h(destructive ? 'button.primary.danger' : 'button.primary', { 'aria-disabled': String(busy) }, label))))
  /** @param {Values} values */
  async function submit (values) {
    if (busy) return
    busy = true
    draw()
    try {
      const { missing = [], note = '' } = await run(values) ?? {}
      dialog.close()
      toast([`${done}.`, note, ...missing.map(({ broker }) => `Broker ${broker} has not confirmed the change.`)].join(' '))
    } catch (error) {
      failure = ApiError.from(error).message
      if (!dialog.open) toast(failure)
    }
    busy = false
    draw()
    refreshAll()
  }
  draw()
  dialog.showModal()
}

/** A button that makes a change after confirmation. It is disabled for the read-only role. @param {Action} action */
export const actionButton = (action) => h(action.destructive ? 'button.danger' : 'button', {
  type: 'button',
  disabled: !canWrite(),
  title: !canWrite() && 'The read-only role cannot do this.',
  onclick: () => confirmAction(action)
}, action.label)

let isLoading = false

/** A button that loads data and then opens a dialog. @param {string} label @param {() => Promise<void>} open */
export const loadingButton = (label, open, disabled = false) => h('button', {
  type: 'button',
  disabled,
  onclick: async () => {
    if (isLoading) return
    isLoading = true
    toast('Loading…')
    toast(await open().then(() => '', (error) => ApiError.from(error).message))
    isLoading = false
  }
}, label)
