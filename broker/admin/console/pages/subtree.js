// Deletes the retained messages below a topic, after a preview.

import { get, request } from '../api/http.js'
import { withQuery } from '../location.js'
import { canWrite } from '../sign-in.js'
import { confirmAction, loadingButton, showDialog } from '../ui/dialog.js'
import { h } from '../ui/dom.js'
import { plural } from '../ui/format.js'
import { literal } from '../ui/text.js'

/** @import { RetainedDeletion, RetainedPage } from '../api/documents.js' */

const [MAX_COUNTED, SHOWN] = [10000, 8]

/** @param {string} filter */
async function deleteAll (filter) {
  /** @type {RetainedDeletion} */
  let total = { deleted: 0 }
  do {
    const { deleted, next } = await request('DELETE', withQuery('retained', { filter, after: total.next }))
    total = { deleted: total.deleted + deleted, next }
  } while (total.next)
  return { note: `It had ${plural(total.deleted, 'message')}.` }
}

/** @param {string} topic */
export const deleteSubtreeButton = (topic) => loadingButton('Delete subtree', async () => {
  const filter = `${topic}/#`
  /** @type {RetainedPage} */
  let found = { messages: [] }
  do {
    const { messages, next } = await get('retained', { filter, limit: 1000, after: found.next })
    found = { messages: found.messages.concat(messages), next }
  } while (found.next && found.messages.length < MAX_COUNTED)
  const { messages, next } = found
  if (!messages.length) return showDialog('Nothing to delete', h('p', {}, 'No retained message matches ', literal(filter), '.'))
  confirmAction({
    label: 'Delete subtree',
    title: `Delete ${next ? 'at least ' : ''}${plural(messages.length, 'retained message')}?`,
    body: [
      h('p', {}, 'This permanently deletes all retained messages that match ', literal(filter), '. Subscribers are not notified.'),
      h('ul', {}, messages.slice(0, SHOWN).map(({ topic }) => h('li', {}, literal(topic, 60))), messages.length > SHOWN && h('li.muted', {}, '…'))
    ],
    destructive: true,
    run: () => deleteAll(filter),
    done: 'Subtree deleted'
  })
}, !canWrite())
