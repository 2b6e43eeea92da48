'use strict'
// MQTT clients that give every page of the console some content, and that publish until they are stopped.

const { setInterval, clearInterval } = require('node:timers')
const mqtt = require('mqtt')

const SENSORS = 120
const PERSISTENT = { clean: false, properties: { sessionExpiryInterval: 86400 } }

async function startTraffic (port) {
  const clients = new Map()
  const connect = async (clientId, options) => {
    const client = await mqtt.connectAsync(`mqtt://127.0.0.1:${port}`, { clientId, protocolVersion: 5, reconnectPeriod: 0, ...options })
    clients.set(clientId, client)
    return client
  }
  const subscribe = async (id, filter) => (await connect(id, PERSISTENT)).subscribeAsync(filter, { qos: 1 })
  await subscribe('historian', 'plant/#')
  await subscribe('pump-7', 'Commands/pump-7')
  await subscribe('worker-1', '$share/billing/orders/#')
  await subscribe('tablet', 'orders/#')
  await clients.get('tablet').endAsync()
  for (let takeover = 0; takeover < 8; takeover++) await connect('gateway')
  const shop = await connect('shop')
  const sensors = await Promise.all(Array.from({ length: SENSORS }, (_, index) => connect(`sensor-${100 + index}`)))
  let tick = 0
  const timer = setInterval(() => {
    tick++
    shop.publish('orders/eu', JSON.stringify({ order: tick }), { qos: 1 })
    for (let index = tick % 4; index < SENSORS; index += 4) {
      sensors[index].publish(`plant/line-${index % 12}/sensor-${100 + index}`, `{"celsius":${20 + tick % 7}}`, { retain: tick <= 4 })
    }
  }, 100)
  const stop = () => {
    clearInterval(timer)
    for (const client of clients.values()) client.end(true)
  }
  return { clients, connect, stop, publish: (topic, payload, options) => shop.publishAsync(topic, payload, { qos: 1, ...options }) }
}

module.exports = { startTraffic }
