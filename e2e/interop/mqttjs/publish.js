'use strict'
// `publish.js URL FROM FORWARDED TOPIC...`: connects by WebSocket from the address FROM, with FORWARDED as its own
// X-Forwarded-For, and prints the topics that it may publish to.

const mqtt = require('mqtt')

const NOT_AUTHORIZED = 0x87

async function main (url, localAddress, forwarded, ...topics) {
  const wsOptions = { localAddress, headers: { 'X-Forwarded-For': forwarded } }
  const client = await mqtt.connectAsync(url, { protocolVersion: 5, reconnectPeriod: 0, wsOptions }, false)
  for (const topic of topics) {
    try {
      await client.publishAsync(topic, '', { qos: 1 })
      console.log(topic)
    } catch (error) {
      if (error.code !== NOT_AUTHORIZED) throw error
    }
  }
  await client.endAsync(true)
}

main(...process.argv.slice(2))
