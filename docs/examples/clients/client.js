// An MQTT 5 client with a persistent session. docs/mqtt/examples.md lists the environment variables.
'use strict'

const fs = require('node:fs')
const mqtt = require('mqtt')

const USAGE = 'usage: client.js subscribe FILTER | client.js publish TOPIC MESSAGE'
const SESSION_EXPIRY_SECS = 3600
// Bad User Name or Password, and Not authorized. A retry would get the same response.
const FATAL_REASON_CODES = [0x86, 0x87]

function fail (message) {
  console.error(message)
  process.exit(1)
}

function connect (defaultClientId) {
  const { env } = process
  const client = mqtt.connect(env.MQTT_URL ?? 'mqtt://127.0.0.1', {
    protocolVersion: 5,
    // The client ID identifies the session, so it must be the same after a restart.
    clientId: env.MQTT_CLIENT_ID ?? defaultClientId,
    // A persistent session needs both Clean Start = 0 and a Session Expiry Interval above 0.
    clean: false,
    properties: { sessionExpiryInterval: SESSION_EXPIRY_SECS },
    username: env.MQTT_USERNAME,
    password: env.MQTT_PASSWORD,
    ca: env.MQTT_CA_FILE && fs.readFileSync(env.MQTT_CA_FILE),
    reconnectPeriod: 1000,
    // Without this option, MQTT.js stops reconnecting after a temporary error such as Server unavailable (0x88).
    reconnectOnConnackError: true,
    // subscribe() does this itself.
    resubscribe: false
  })

  let hasConnected = false
  client.on('connect', ({ sessionPresent }) => {
    hasConnected = true
    console.log(`connected, session ${sessionPresent ? 'resumed' : 'created'}`)
  })
  client.on('offline', () => console.error('connection closed, reconnecting'))
  client.on('error', (error) => {
    const isFatal = error instanceof mqtt.ErrorWithReasonCode ? FATAL_REASON_CODES.includes(error.code) : !hasConnected
    const report = isFatal ? fail : console.error
    report(`cannot connect: ${error.message || error.code}`)
  })
  return client
}

function subscribe (filter) {
  const client = connect('js-subscriber')
  // MQTT.js sends PUBACK when this listener returns. It does not wait for a promise.
  client.on('message', (topic, payload) => console.log(`received ${topic}: ${payload}`))
  // Subscribe after every connect, because the session may have expired.
  client.on('connect', async () => {
    try {
      // Retain Handling 1: the broker sends retained messages only if the subscription is new.
      await client.subscribeAsync(filter, { qos: 1, rh: 1 })
      console.log(`subscribed to ${filter}`)
    } catch (error) {
      // After a lost connection, the next connect subscribes again.
      if (error.message !== 'Connection closed') fail(error.message)
    }
  })
  process.once('SIGINT', () => client.end())
}

async function publish (topic, message) {
  const client = connect('js-publisher')
  await new Promise((resolve) => client.once('connect', resolve))
  // MQTT.js keeps the message until PUBACK, and sends it again after a reconnect.
  await client.publishAsync(topic, message, { qos: 1 })
  console.log('published')
  await client.endAsync()
}

const [command, ...args] = process.argv.slice(2)
if (command === 'subscribe' && args.length === 1) {
  subscribe(...args)
} else if (command === 'publish' && args.length === 2) {
  publish(...args).catch((error) => fail(error.message))
} else {
  fail(USAGE)
}
