// Starts the console and opens the page that the URL selects.

import { Cluster } from './api/cluster.js'
import { focus, handleKey } from './keyboard.js'
import { current, parameter, setParameters } from './location.js'
import { PAGES } from './pages.js'
import { shell } from './shell.js'
import { caller, identify, signInView } from './sign-in.js'
import { applyTheme } from './theme.js'
import { h, mount } from './ui/dom.js'
import { empty } from './ui/widgets.js'

const root = document.getElementById('app') ?? document.body
let signedIn = new AbortController()
let pageOpen = new AbortController()
/** @type {Cluster | undefined} */
let cluster
let visits = 0

function closePage () {
  pageOpen.abort()
  document.querySelector('dialog')?.close()
}

/** @param {Cluster} cluster */
function openPage (cluster) {
  closePage()
  pageOpen = new AbortController()
  const page = PAGES.find(({ name }) => name === current().page)
  const id = parameter('id')
  const view = id !== undefined && page?.detail ? page.detail(pageOpen.signal, id) : page?.open(pageOpen.signal, cluster)
  const key = ++visits
  document.title = `${page?.title ?? 'Page not found'} · Tidemill`
  mount(root, () => shell(cluster, page?.name,
    h('main.stack', { key, tabindex: -1 }, view?.() ?? empty('Page not found', 'Select a page in the navigation.'))))
  if (visits > 1) focus(document.querySelector('main'))
  scrollTo(0, 0)
}

/** @param {string} [token] */
async function signIn (token) {
  closePage()
  signedIn.abort()
  signedIn = new AbortController()
  const { signal } = signedIn
  cluster = undefined
  mount(root, () => signInView(signIn))
  await identify(token)
  if (signal.aborted) return
  if (caller) {
    cluster = new Cluster(signal)
    openPage(cluster)
  } else {
    mount(root, () => signInView(signIn))
    focus(document.querySelector('input'))
  }
}

function navigate () {
  const token = parameter('token')
  if (token) setParameters({ token: undefined })
  if (cluster && !token) openPage(cluster)
  else signIn(token)
}

addEventListener('hashchange', navigate)
addEventListener('unauthorized', () => cluster && signIn())
addEventListener('keydown', (event) => cluster && handleKey(event))
applyTheme()
navigate()
