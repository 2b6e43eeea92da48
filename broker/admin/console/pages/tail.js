// The live tail of a topic filter. It keeps the newest messages, and it is suspended while the tab is hidden.

import { ApiError, stream } from '../api/http.js'
import { withQuery } from '../location.js'
import { h, redraw } from '../ui/dom.js'
import { count, words } from '../ui/format.js'
import { field, form, input } from '../ui/forms.js'
import { literal } from '../ui/text.js'
import { badge, card, empty, missingBrokers, notice, table, timestamp } from '../ui/widgets.js'
import { messageButton } from './message.js'
import { Plot } from './plot.js'
/** @import { MissingBroker, TailLine } from '../api/documents.js' */

const KEPT_MESSAGES = 100
const REDRAW_MS = 250
/** The broker sends a heartbeat every 2 s. */
const SILENCE_MS = 20000

export class Tail {
  /** @type {(TailLine & {type: 'message', key: number})[]} */
  #messages = []
  /** @type {MissingBroker[]} */
  #missing = []
  /** @type {'stopped' | 'connecting' | 'live' | 'suspended'} */
  #state = 'stopped'
  #connection = new AbortController()
  #plot = new Plot()
  #received = 0
  #skipped = 0
  #hasGap = false
  #failure = ''
  #redrawTimer = 0
  #silenceTimer = 0

  /** @param {AbortSignal} closed @param {string} filter */
  constructor (closed, filter) {
    this.filter = filter
    closed.addEventListener('abort', () => this.#stop())
    document.addEventListener('visibilitychange', () => {
      if (this.#state === 'stopped') return
      this.#stop()
      this.#state = 'suspended'
      this.#hasGap = true
      if (!document.hidden) this.#connect()
    }, { signal: closed })
  }

  /** Fills in the filter unless the tail is running. @param {string} filter */
  suggest (filter) {
    if (this.#state === 'stopped') this.filter = filter
  }

  /** @param {string} filter */
  #start (filter) {
    this.#stop()
    this.filter = filter
    this.#messages = []
    this.#plot = new Plot()
    this.#received = this.#skipped = 0
    this.#hasGap = false
    this.#connect()
  }

  #stop (failure = '') {
    this.#connection.abort()
    clearTimeout(this.#silenceTimer)
    this.#state = 'stopped'
    this.#failure = failure
    redraw()
  }

  async #connect () {
    this.#connection = new AbortController()
    this.#state = 'connecting'
    const { signal } = this.#connection
    const failure = await stream(withQuery('tail', { filter: this.filter }), signal, this.#receive.bind(this))
      .then(() => 'The broker closed the connection.', (error) => ApiError.from(error).message)
    if (!signal.aborted) this.#stop(failure)
  }

  /** @param {TailLine[]} lines */
  #receive (lines) {
    clearTimeout(this.#silenceTimer)
    this.#silenceTimer = setTimeout(() => this.#stop('The broker does not respond.'), SILENCE_MS)
    for (const line of lines) {
      if (line.type === 'started') this.#state = 'live'
      if (line.type === 'message') this.#plot.add(line)
      if (line.type === 'message') this.#messages.push({ ...line, key: ++this.#received })
      else if (line.type === 'skipped') this.#skipped += line.count
      else if (line.type === 'ended') this.#stop(line.reason)
      else this.#missing = line.missing
    }
    this.#messages = this.#messages.slice(-KEPT_MESSAGES)
    if (this.#redrawTimer) return
    this.#redrawTimer = setTimeout(() => {
      this.#redrawTimer = 0
      redraw()
    }, REDRAW_MS)
  }

  view () {
    const running = this.#state !== 'stopped'
    return card('Live tail', [
      form('padded.fields', ({ filter }) => this.#start(filter),
        field('Topic filter', input('filter', { value: this.filter, required: true })),
        h('button.primary', {}, running ? 'Restart' : 'Start'),
        h('button', { type: 'button', 'aria-disabled': String(!running), onclick: () => this.#stop() }, 'Stop')),
      this.#failure && notice('bad', 'The tail has stopped.', this.#failure),
      this.#hasGap && notice('neutral', 'The tail has a gap.', 'It was suspended while the tab was hidden.'),
      missingBrokers(this.#missing),
      this.#plot.view(),
      h('div.tail', {}, table(this.#messages.toReversed(), ({ key }) => key, {
        Time: ({ time }) => timestamp(time),
        Topic: ({ topic }) => literal(topic),
        Payload: messageButton
      }, running
        ? empty('Waiting for messages', 'New messages that match the filter appear here.')
        : empty('The tail is not running', 'Start it to see new messages from all brokers.')))
    ],
    this.#received > 0 && h('span.note', {}, `Newest ${this.#messages.length} of ${count(this.#received)}`),
    this.#skipped > 0 && badge(`${count(this.#skipped)} skipped`, 'warn'),
    badge(words(this.#state), this.#state === 'live' ? 'good' : 'neutral'))
  }
}
