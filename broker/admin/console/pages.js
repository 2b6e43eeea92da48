// The pages in the order of the navigation. A page function starts its requests and returns its view function.

/** @import { Cluster } from './api/cluster.js' */
/** @import { View } from './ui/dom.js' */
/** @import { IconName } from './ui/icons.js' */

// The admin port limits the connections from one address. With static imports, an HTTP/2 proxy would exceed that limit.
const [{ bansPage }, { bridgesPage }, { brokersPage }, { clientPage }] = await Promise.all([
  import('./pages/bans.js'), import('./pages/bridges.js'), import('./pages/brokers.js'), import('./pages/client.js')
])
const [{ clientsPage }, { groupPage, groupsPage }, { overviewPage }, { sessionsPage }] = await Promise.all([
  import('./pages/clients.js'), import('./pages/groups.js'), import('./pages/overview.js'), import('./pages/sessions.js')
])
const [{ streamPage, streamsPage }, { topicsPage }, { tracePage, tracesPage }, { whyPage }] = await Promise.all([
  import('./pages/streams.js'), import('./pages/topics.js'), import('./pages/traces.js'), import('./pages/why.js')
])
const [{ tenantsPage }, { usersPage }] = await Promise.all([import('./pages/tenants.js'), import('./pages/users.js')])

/**
 * @typedef {object} Page
 * @property {IconName} name
 * @property {string} title
 * @property {string} key The shortcut after `g`.
 * @property {string} [section] The heading above this page in the navigation.
 * @property {(closed: AbortSignal, cluster: Cluster) => () => View} open
 * @property {(closed: AbortSignal, id: string) => () => View} [detail] Replaces `open` if the URL has the parameter `id`.
 */

/** @type {Page[]} */
export const PAGES = [
  { name: 'overview', title: 'Overview', key: 'o', open: overviewPage },
  { name: 'brokers', title: 'Brokers', key: 'b', open: brokersPage },
  { name: 'clients', title: 'Clients', key: 'c', open: clientsPage, detail: clientPage, section: 'MQTT' },
  { name: 'topics', title: 'Topics', key: 't', open: topicsPage },
  { name: 'sessions', title: 'Sessions', key: 's', open: sessionsPage },
  { name: 'groups', title: 'Shared groups', key: 'g', open: groupsPage, detail: groupPage },
  { name: 'users', title: 'Users', key: 'u', open: usersPage, section: 'Access' },
  { name: 'tenants', title: 'Tenants', key: 'e', open: tenantsPage },
  { name: 'bans', title: 'Bans', key: 'n', open: bansPage },
  { name: 'streams', title: 'Streams', key: 'm', open: streamsPage, detail: streamPage, section: 'Data' },
  { name: 'bridges', title: 'Bridges', key: 'i', open: bridgesPage },
  { name: 'why', title: 'Why', key: 'w', open: whyPage, section: 'Diagnose' },
  { name: 'traces', title: 'Traces', key: 'r', open: tracesPage, detail: tracePage }
]
