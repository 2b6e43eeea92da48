// The pages in the order of the navigation. A page function starts its requests and returns its view function.

import { bansPage } from './pages/bans.js'
import { bridgesPage } from './pages/bridges.js'
import { brokersPage } from './pages/brokers.js'
import { clientPage } from './pages/client.js'
import { clientsPage } from './pages/clients.js'
import { groupPage, groupsPage } from './pages/groups.js'
import { overviewPage } from './pages/overview.js'
import { sessionsPage } from './pages/sessions.js'
import { streamPage, streamsPage } from './pages/streams.js'
import { topicsPage } from './pages/topics.js'
import { tracePage, tracesPage } from './pages/traces.js'
import { whyPage } from './pages/why.js'
/** @import { Cluster } from './api/cluster.js' */
/** @import { View } from './ui/dom.js' */
/** @import { IconName } from './ui/icons.js' */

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
  { name: 'bans', title: 'Bans', key: 'n', open: bansPage },
  { name: 'streams', title: 'Streams', key: 'm', open: streamsPage, detail: streamPage, section: 'Data' },
  { name: 'bridges', title: 'Bridges', key: 'i', open: bridgesPage },
  { name: 'why', title: 'Why', key: 'w', open: whyPage, section: 'Diagnose' },
  { name: 'traces', title: 'Traces', key: 'r', open: tracesPage, detail: tracePage }
]
