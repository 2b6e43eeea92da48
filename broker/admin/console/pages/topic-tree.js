// The topic tree. It loads one page of each expanded level.

import { get } from '../api/http.js'
import { Poll } from '../api/poll.js'
import { parameter, setParameters } from '../location.js'
import { h } from '../ui/dom.js'
import { bytes } from '../ui/format.js'
import { input } from '../ui/forms.js'
import { icon } from '../ui/icons.js'
import { literal, payloadPreview } from '../ui/text.js'
import { ago, empty, loaded, missingBrokers } from '../ui/widgets.js'
/** @import { TopicNode, TopicPage } from '../api/documents.js' */
/** @import { View } from '../ui/dom.js' */

/** @typedef {{poll: Poll<TopicPage>, collapsed: AbortController, cursors: string[]}} Level */

/** Each expanded level is polled. Above this number, the oldest other branch is collapsed. */
const MAX_LEVELS = 12

export class TopicTree {
  /** The expanded levels by prefix. @type {Map<string, Level>} */
  #levels = new Map()
  #root = ''

  /** @param {AbortSignal} closed @param {(node: TopicNode) => void} onSelect */
  constructor (closed, onSelect) {
    this.onSelect = onSelect
    closed.addEventListener('abort', () => this.#collapse(''))
    this.#search(parameter('prefix') ?? '')
    let prefix = ''
    for (const level of parameter('topic')?.split('/', MAX_LEVELS).slice(0, -1) ?? []) {
      prefix += `${level}/`
      if (prefix.startsWith(this.#root) && prefix !== this.#root) this.#expand(prefix)
    }
  }

  /** @param {string} prefix */
  #search (prefix) {
    setParameters({ prefix: prefix || undefined })
    this.#collapse('')
    this.#root = prefix
    this.#expand(prefix)
  }

  /** @param {string} prefix */
  #expand (prefix) {
    const oldest = [...this.#levels.keys()].find((other) => !prefix.startsWith(other))
    if (this.#levels.size >= MAX_LEVELS && oldest) this.#collapse(oldest)
    const [collapsed, cursors] = [new AbortController(), /** @type {string[]} */ ([])]
    const poll = new Poll(collapsed.signal, () => get('topics', { prefix, limit: 100, after: cursors.at(-1) }), 5000)
    this.#levels.set(prefix, { poll, collapsed, cursors })
  }

  /** @param {string} prefix */
  #collapse (prefix) {
    for (const [other, level] of this.#levels) {
      if (!other.startsWith(prefix)) continue
      level.collapsed.abort()
      this.#levels.delete(other)
    }
  }

  /** @param {TopicNode} node @returns {View} */
  #node (node) {
    const { name, topic, hasChildren, retained, lastPublishTime } = node
    const prefix = `${topic}/`
    const expanded = this.#levels.has(prefix)
    const toggle = () => expanded ? this.#collapse(prefix) : hasChildren && this.#expand(prefix)
    const onclick = () => {
      this.onSelect(node)
      toggle()
    }
    const onkeydown = (/** @type {KeyboardEvent & {target: HTMLButtonElement}} */ event) => {
      const buttons = [...event.target.closest('.tree')?.querySelectorAll('button') ?? []]
      const step = { ArrowDown: 1, ArrowUp: -1 }[event.key]
      if (step) buttons[buttons.indexOf(event.target) + step]?.focus()
      else if (event.key === (expanded ? 'ArrowLeft' : 'ArrowRight')) toggle()
      else return
      event.preventDefault()
    }
    return h('li', { key: topic },
      h('button.node', { 'aria-expanded': hasChildren && String(expanded), 'aria-current': String(topic === parameter('topic')), onclick, onkeydown },
        icon('expand'), literal(name, 40),
        h('span.value', { title: retained && 'Retained message' }, retained && (payloadPreview({ payloadText: retained.text }) ?? `binary, ${bytes(retained.payloadBytes)}`)),
        ago(lastPublishTime)),
      this.#level(prefix))
  }

  /** @param {string} prefix */
  #level (prefix) {
    const level = this.#levels.get(prefix)
    if (!level) return undefined
    const { poll, cursors } = level
    /** @param {string} label @param {() => unknown} turn */
    const pageButton = (label, turn) => h('button.link', { onclick: () => !poll.outdated && turn() && poll.restart() }, label)
    return loaded(poll, ({ topics, next, missing }) => [
      prefix === this.#root && missingBrokers(missing),
      topics.length === 0 && !next && empty('No topics found', 'The tree shows topics with a retained message or a recent publish.'),
      cursors.length > 0 && pageButton('Previous topics', () => cursors.pop()),
      h('ul', {}, topics.map((node) => this.#node(node))),
      next && pageButton('Next topics', () => cursors.push(next))
    ])
  }

  view () {
    const label = 'Topic starts with'
    const oninput = (/** @type {{target: HTMLInputElement}} */ { target }) => this.#search(target.value)
    return h('section.card', { 'aria-label': 'Topic tree' },
      h('header', {}, input('prefix', { type: 'search', placeholder: label, 'aria-label': label, value: this.#root, oninput })),
      h('div.tree', {}, this.#level(this.#root)))
  }
}
