// The payload cell of a message table, which opens the message in a dialog.

import { showDialog } from '../ui/dialog.js'
import { h } from '../ui/dom.js'
import { bytes } from '../ui/format.js'
import { literal, payloadBlock, payloadPreview } from '../ui/text.js'
import { clientLink, facts } from '../ui/widgets.js'
/** @import { TracedMessage } from '../api/documents.js' */

/** @param {Partial<TracedMessage> & {publisher: string, topic?: string}} message */
export function messageButton (message) {
  const { topic, publisher, qos, retain, payloadBytes } = message
  const preview = payloadPreview(message)
  const onclick = () => showDialog('Message', [
    topic && literal(topic, 1000),
    facts({ Publisher: clientLink(publisher), QoS: qos, Size: payloadBytes && bytes(payloadBytes), Retain: retain && 'Yes' }),
    payloadBlock(message)
  ])
  return preview && h('button.link.preview', { title: 'Show the message', onclick }, preview)
}
