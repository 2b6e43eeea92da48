// The sidebar beside every page.

import { healthIssues } from './api/health.js'
import { focus, showShortcuts } from './keyboard.js'
import { href } from './location.js'
import { PAGES } from './pages.js'
import { brand, caller, canWrite, hasToken, signOut } from './sign-in.js'
import { toggleTheme } from './theme.js'
import { h } from './ui/dom.js'
import { plural } from './ui/format.js'
import { icon } from './ui/icons.js'
import { literal } from './ui/text.js'
import { badge } from './ui/widgets.js'
/** @import { Cluster } from './api/cluster.js' */
/** @import { View } from './ui/dom.js' */

/** @param {Cluster} cluster */
function health ({ poll }) {
  if (poll.error) return badge('No connection', 'bad')
  if (!poll.value) return badge('Connecting')
  const { length } = healthIssues(poll.value)
  if (length) return badge(plural(length, 'health issue'), 'bad')
  if (poll.value.incidents?.length) return badge(plural(poll.value.incidents.length, 'incident'), 'bad')
  return poll.value.drops?.some(({ expected }) => !expected) ? badge('Messages dropped', 'bad') : badge('Healthy', 'good')
}

/** @param {string} label @param {() => void} onclick */
const tool = (label, onclick) => ({ 'aria-label': label, title: label, onclick })

/** @param {Cluster} cluster @param {string | undefined} active @param {View} main */
export const shell = (cluster, active, main) => h('div.shell', {},
  h('button.skip', { onclick: () => focus(document.querySelector('main')) }, 'Skip to content'),
  h('aside.sidebar', {}, h('div', {},
    brand(),
    h('nav', {}, PAGES.map(({ name, title, section }) => [
      section && h('p', {}, section),
      h('a', { href: href(name), 'aria-current': name === active && 'page' }, icon(name), title)
    ])),
    h('footer', {},
      h('a', { href: href('overview') }, health(cluster)),
      h('p.wide-only', {}, h('strong', {}, cluster.poll.value?.cluster), h('br'),
        caller?.name.startsWith('jwt:') && [literal(caller.name.slice('jwt:'.length), 22), h('br')],
        h('span.muted', { title: caller?.name }, canWrite() ? 'Administrator' : 'Read-only')),
      h('div.row', {},
        h('button', tool('Switch theme', toggleTheme), icon('theme')),
        h('button.wide-only', tool('Keyboard shortcuts', showShortcuts), '?'),
        hasToken() && h('button', tool('Sign out', signOut), icon('exit')))))),
  main)
