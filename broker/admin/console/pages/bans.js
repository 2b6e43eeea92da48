// Lists, creates and removes bans.

import { get, request } from '../api/http.js'
import { withQuery } from '../location.js'
import { actionButton } from '../ui/dialog.js'
import { h } from '../ui/dom.js'
import { field, input, select } from '../ui/forms.js'
import { PagedList } from '../ui/list.js'
import { literal } from '../ui/text.js'
import { ago, badge, clientLink, empty, heading, remaining, table } from '../ui/widgets.js'
/** @import { Ban, BanPage } from '../api/documents.js' */

/** @type {Record<string, string>} */
const KINDS = { clientId: 'Client ID', user: 'User', address: 'Address' }
const DURATIONS = { '5m': '5 minutes', '1h': '1 hour', '1d': '1 day', '7d': '7 days', '30d': '30 days' }

/** @param {Record<string, string | undefined>} [client] The values of one client by kind. Without it, the user enters a value. */
export function banButton (client) {
  const kinds = client && Object.entries(client).flatMap(([kind, value]) => value ? [[kind, `${KINDS[kind]}: ${value.slice(0, 40)}`]] : [])
  return actionButton({
    label: client ? 'Ban' : 'Add ban',
    title: 'Ban clients',
    body: [
      h('p', {}, 'The brokers disconnect all matching clients and reject them until the ban expires. Many clients can share a user or an address.'),
      h('div.fields', {},
        field('Ban by', select('kind', kinds ? Object.fromEntries(kinds) : KINDS)),
        field('Duration', select('duration', DURATIONS, { value: '1h' }))),
      !client && field('Value', input('value', { required: true, placeholder: 'Client ID, username, IP address or CIDR range' })),
      field('Reason (optional)', input('reason', { maxlength: 256 }))
    ],
    destructive: true,
    run: (values) => request('POST', 'bans', { value: client?.[values.kind], ...values }),
    done: 'Ban added'
  })
}

/** @param {Ban} ban */
const removeButton = ({ id, value }) => actionButton({
  label: 'Remove',
  title: 'Remove this ban?',
  body: h('p', {}, 'Clients that match ', literal(value), ' can connect again.'),
  run: () => request('DELETE', withQuery('bans', { id })),
  done: 'Ban removed'
})

/** @param {AbortSignal} closed */
export function bansPage (closed) {
  /** @type {PagedList<BanPage>} */
  const list = new PagedList(closed, ['prefix'], (query) => get('bans', query))
  return () => [
    heading('Bans', 'Client IDs, users and addresses that cannot connect.', banButton()),
    list.view(list.search('prefix', 'Value starts with'), ({ bans }) => table(bans, ({ id }) => id, {
      Value: ({ kind, value }) => kind === 'clientId' ? clientLink(value) : literal(value),
      Kind: ({ kind }) => badge(KINDS[kind]),
      Reason: ({ reason }) => h('div.wrap', {}, reason),
      Author: ({ author }) => author,
      Created: ({ createTime }) => ago(createTime),
      Expires: ({ expiryTime }) => remaining(expiryTime),
      '>Actions': removeButton
    }, empty('No bans found', 'A ban disconnects the matching clients on all brokers and survives restarts.')))
  ]
}
