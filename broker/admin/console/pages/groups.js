// Shared subscription groups and their members.

import { get, segment } from '../api/http.js'
import { Poll } from '../api/poll.js'
import { href } from '../location.js'
import { h } from '../ui/dom.js'
import { count, words } from '../ui/format.js'
import { PagedList } from '../ui/list.js'
import { literal } from '../ui/text.js'
import { backLink, badge, card, clientLink, empty, facts, heading, loaded, remaining, table } from '../ui/widgets.js'
import { QUEUE_COLUMNS, queueFacts } from './sessions.js'
/** @import { Group, GroupPage } from '../api/documents.js' */

const SHOWN_MEMBERS = 500

/** @param {Group[]} groups */
const groupTable = (groups) => table(groups.map((group) => ({ ...group, ...group.queue })), ({ name }) => name, {
  Group: ({ name, shareName }) => h('a', { href: href('groups', { id: name }) }, literal(shareName)),
  Filter: ({ filter }) => literal(filter),
  Strategy: ({ strategy }) => strategy && words(strategy),
  '>Members': ({ members }) => members.length ? count(members.length) : badge('None connected', 'warn'),
  ...QUEUE_COLUMNS
}, empty('No shared groups found', 'Clients form a group when they subscribe to $share/NAME/FILTER.'))

/** @param {AbortSignal} closed */
export function groupsPage (closed) {
  /** @type {PagedList<GroupPage>} */
  const list = new PagedList(closed, ['prefix'], ({ prefix = '', ...page }) =>
    get('groups', { ...page, prefix: `$share/${String(prefix).replace(/^\$share\//, '')}` }))
  return () => [
    heading('Shared groups', 'One member of a shared subscription group receives each message.'),
    list.view(list.search('prefix', 'Group name starts with'), ({ groups }) => groupTable(groups))
  ]
}

/** @param {AbortSignal} closed @param {string} name */
export function groupPage (closed, name) {
  /** @type {Poll<Group>} */
  const poll = new Poll(closed, () => get(`groups/${segment(name)}`))
  return () => [
    backLink('groups', 'Shared groups'),
    heading(literal(name, 200), 'Shared subscription group'),
    loaded(poll, ({ strategy, queue, endTime, members }) => [
      card('Queue', facts({
        Strategy: strategy && words(strategy),
        Durable: queue ? 'Yes' : 'No',
        ...queue && queueFacts(queue),
        Expires: remaining(endTime)
      })),
      card('Members', table(members.slice(0, SHOWN_MEMBERS), ({ clientId }) => clientId, {
        'Client ID': ({ clientId }) => clientLink(clientId),
        Broker: ({ host }) => host
      }, empty('No connected members', 'Start a subscriber to process the backlog.')),
      members.length > SHOWN_MEMBERS && h('span.note', {}, `Showing ${SHOWN_MEMBERS} of ${count(members.length)}`))
    ])
  ]
}
