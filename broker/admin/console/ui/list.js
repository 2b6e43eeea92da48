// A list that the broker searches and pages. The browser holds only one page, and the URL holds its filters and cursor.

import { Poll } from '../api/poll.js'
import { parameter, setParameters } from '../location.js'
import { h, redraw } from './dom.js'
import { input, select } from './forms.js'
import { loaded } from './widgets.js'
/** @import { Parameters } from '../location.js' */
/** @import { View } from './dom.js' */

const PAGE_SIZE = 50
const TYPING_PAUSE_MS = 250

/** @template {{next?: string}} T */
export class PagedList {
  /** The cursors of the previous pages. @type {(string | undefined)[]} */
  #previous = []
  #timer = 0

  /** @param {AbortSignal} signal @param {string[]} filters @param {(query: Parameters) => Promise<T>} load */
  constructor (signal, filters, load) {
    const query = () => Object.fromEntries([...filters, 'after'].map((name) => [name, parameter(name)]))
    this.poll = new Poll(signal, () => load({ ...query(), limit: PAGE_SIZE }), 5000)
    signal.addEventListener('abort', () => clearTimeout(this.#timer))
  }

  /** @param {string} name @param {string} label */
  #filter (name, label) {
    const oninput = (/** @type {{target: HTMLInputElement}} */ { target }) => {
      clearTimeout(this.#timer)
      this.#previous = []
      setParameters({ [name]: target.value || undefined, after: undefined })
      this.poll.outdated = true
      this.#timer = setTimeout(() => this.#open(undefined), TYPING_PAUSE_MS)
    }
    return { 'aria-label': label, value: parameter(name), oninput }
  }

  /** @param {string | undefined} after */
  #open (after) {
    setParameters({ after })
    this.poll.restart()
    redraw()
  }

  /** @param {string} name @param {string} label */
  search (name, label) {
    return input(name, { type: 'search', placeholder: label, ...this.#filter(name, label) })
  }

  /** @param {string} name @param {string} label @param {Record<string, string>} options */
  choice (name, label, options) {
    return select(name, options, this.#filter(name, label))
  }

  /** @param {View} toolbar @param {(page: T) => View} content */
  view (toolbar, content) {
    const [after, next] = [parameter('after'), this.poll.value?.next]
    /** @param {string} label @param {string | undefined} cursor @param {() => void} turn */
    const button = (label, cursor, turn) => {
      const enabled = cursor !== undefined && !this.poll.outdated
      return h('button', { 'aria-disabled': String(!enabled), onclick: enabled && turn }, label)
    }
    return h('section.card', {},
      h('header.sticky', {}, h('div.row', {}, toolbar), (after ?? next) && h('div.row', {},
        button(after && !this.#previous.length ? 'First page' : 'Previous', after, () => this.#open(this.#previous.pop())),
        button('Next', next, () => {
          this.#previous.push(after)
          this.#open(next)
        }))),
      loaded(this.poll, content))
  }
}
