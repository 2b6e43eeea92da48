// A chat on the stream `chat`: history and sending over HTTP, new messages pushed over WebSocket.

import { subscribe } from './subscribe.js'

const query = new URLSearchParams(location.search)
const at = (scheme, port) => `${scheme}://${location.hostname}:${Number(query.get(scheme) ?? port)}`
const [HTTP, WS] = [at('http', 8085), at('ws', 8083)]
const TOPIC = 'chat/lobby'
const HISTORY_MAX = 50
const SHOWN_MAX = 500
const [state, log, failure, form, name, text] =
  ['state', 'log', 'failure', 'form', 'name', 'text'].map((id) => document.getElementById(id))

async function call (verb, body) {
  const response = await fetch(`${HTTP}/v1/streams/chat/${verb}`, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify(body),
    signal: AbortSignal.timeout(30000)
  }).catch(() => { throw new Error(`${HTTP} does not answer`) })
  const answer = await response.json()
  if (!response.ok) throw new Error(answer.detail)
  return answer
}

/** Strings become text nodes, so nothing that a user writes is read as HTML. */
function element (tag, ...children) {
  const made = document.createElement(tag)
  made.append(...children)
  return made
}

function show ({ timestamp, payload = '(not text)', userProperties = [] }) {
  const author = userProperties.find((property) => property.name === 'author')?.value ?? 'somebody'
  // A UUIDv7 begins with its milliseconds.
  const time = new Date(parseInt(timestamp.replace('-', '').slice(0, 12), 16)).toLocaleTimeString()
  const isAtEnd = log.scrollHeight - log.scrollTop - log.clientHeight < 40
  log.append(element('article', element('b', author), ' ', element('time', time), element('p', payload)))
  if (log.children.length > SHOWN_MAX) log.firstChild.remove()
  if (isAtEnd) log.scrollTop = log.scrollHeight
}

async function follow () {
  for (;;) {
    try {
      let page = await call('history', { filter: TOPIC, max: HISTORY_MAX })
      const { last, messages } = page
      while (page.more && messages.length < HISTORY_MAX) {
        page = await call('history', { filter: TOPIC, max: HISTORY_MAX - messages.length, before: page.before })
        messages.unshift(...page.messages)
      }
      log.replaceChildren()
      messages.forEach(show)
      // The subscription begins where the history ends: no gap, and nothing twice.
      const onLive = () => { state.textContent = `Connected to ${TOPIC}` }
      await subscribe(`${WS}/mqtt`, `$stream/chat/${TOPIC}`, last, { onLive, onMessage: show })
    } catch (error) {
      state.textContent = `Trying again: ${error.message}`
      await new Promise((resolve) => setTimeout(resolve, 1000))
    }
  }
}

// A text keeps its key, so it is stored once however often it is sent.
let idempotencyKey = crypto.randomUUID()
text.addEventListener('input', () => { idempotencyKey = crypto.randomUUID() })

form.addEventListener('submit', async (event) => {
  event.preventDefault()
  text.readOnly = true
  try {
    await call('messages', { topic: TOPIC, payload: text.value, userProperties: { author: name.value }, idempotencyKey })
    text.value = ''
    failure.hidden = true
  } catch (error) {
    failure.textContent = `Please send it again: ${error.message}`
    failure.hidden = false
  }
  text.readOnly = false
})

state.textContent = 'Connecting…'
follow()
