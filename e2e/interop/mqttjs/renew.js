'use strict'
// `renew.js URL FIRST SECOND`: replaces its token while messages are in flight. Only SECOND allows the topic `new`.

const assert = require('node:assert/strict')
const mqtt = require('mqtt')

async function main (url, first, second) {
  const properties = (token) => ({ authenticationMethod: 'JWT', authenticationData: Buffer.from(token) })
  const client = await mqtt.connectAsync(url, { protocolVersion: 5, reconnectPeriod: 0, properties: properties(first) }, false)
  await assert.rejects(client.publishAsync('new', '', { qos: 1 }), { code: 0x87 })
  await client.subscribeAsync('echo', { qos: 2 })
  const [sent, received] = [Array.from({ length: 40 }, (_, index) => String(index)), []]
  const complete = new Promise((resolve) => client.on('message', (_, payload) => received.push(String(payload)) === sent.length && resolve()))
  const renewed = new Promise((resolve) => { client.handleAuth = resolve })
  await Promise.all(sent.map((payload) => {
    // MQTT.js has no public method for re-authentication.
    if (payload === '20') client._sendPacket({ cmd: 'auth', reasonCode: 0x19, properties: properties(second) })
    return client.publishAsync('echo', payload, { qos: 2 })
  }))
  assert.equal((await renewed).reasonCode, 0)
  await complete
  assert.deepEqual(received, sent)
  await client.publishAsync('new', '', { qos: 1 })
  await client.endAsync()
  console.log('renewed')
}

main(...process.argv.slice(2))
