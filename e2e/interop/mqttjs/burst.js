'use strict'
// `burst.js VERSION COUNT PUBLISHER_PORT CLEAN_PORT PERSISTENT_PORT`: publishes COUNT messages at QoS 1 in a loop.
// Prints how many were acknowledged, and how many each subscriber received in order.

const mqtt = require('mqtt')

// MQTT.js reuses packet IDs that are still in flight after 65,535 publishes.
const UNACKNOWLEDGED_MAX = 60000
const SILENCE_LIMIT_MS = 60000

const [version, ...numbers] = process.argv.slice(2)
const [count, publisherPort, cleanPort, persistentPort] = numbers.map(Number)
const topic = `burst/js/${process.pid}`
const counts = { acknowledged: 0, clean: 0, persistent: 0 }
const silence = setTimeout(() => exit('no progress'), SILENCE_LIMIT_MS)

function exit (error) {
  console.log(Object.entries(counts).map((entry) => entry.join(' ')).join(', '))
  if (error) console.error(error)
  process.exit(error ? 1 : 0)
}

function advance (name) {
  counts[name] += 1
  silence.refresh()
  if (Object.values(counts).every((value) => value === count)) exit()
}

async function connect (name, port, options) {
  const identity = { protocolVersion: version === '5' ? 5 : 4, clientId: `js-${process.pid}-${name}` }
  const client = await mqtt.connectAsync(`mqtt://127.0.0.1:${port}`, { ...identity, ...options })
  client.on('disconnect', (packet) => exit(`${name}: DISCONNECT with reason 0x${packet.reasonCode.toString(16)}`))
  client.on('close', () => exit(`${name}: the connection closed`))
  return client
}

async function subscribe (name, port, options) {
  const client = await connect(name, port, options)
  client.on('message', (_, payload) => {
    if (Number(payload) !== counts[name]) exit(`${name}: the next message was ${Number(payload)}`)
    advance(name)
  })
  await client.subscribeAsync(topic, { qos: 1 })
}

async function main () {
  await subscribe('clean', cleanPort)
  await subscribe('persistent', persistentPort, { clean: false, properties: { sessionExpiryInterval: 600 } })
  const publisher = await connect('publisher', publisherPort)
  // Each publish adds a listener while the socket is full.
  publisher.stream.setMaxListeners(0)
  let sent = 0
  const publish = () => {
    while (sent < Math.min(count, counts.acknowledged + UNACKNOWLEDGED_MAX)) {
      publisher.publish(topic, String(sent++).padStart(100), { qos: 1 }, (error) => {
        if (error) exit(error)
        advance('acknowledged')
        publish()
      })
    }
  }
  publish()
}

main().catch(exit)
