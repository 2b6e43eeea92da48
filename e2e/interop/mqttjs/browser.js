'use strict'
// MQTT.js in a page of headless Chromium: `browser.js CERTIFICATE URL...`. The browser trusts the key of that certificate.
// Prints one line for each URL and version of MQTT.

const { once } = require('node:events')
const http = require('node:http')
const { launch } = require('../chromium')

/** Runs in the page: logs in and sends itself messages of every QoS, in frames of each of the three sizes of length. */
async function converse ({ url, protocolVersion }) {
  const client = globalThis.mqtt.connect(url, { protocolVersion, username: 'pump-7', password: 'spring-tide', reconnectPeriod: 0 })
  const next = (event) => new Promise((resolve) => client.once(event, (...values) => resolve(values)))
  const talk = async () => {
    await next('connect')
    await client.subscribeAsync('page', { qos: 2 })
    for (const qos of [0, 1, 2]) {
      for (const repeats of [1, 100, 30000]) {
        const sent = `${qos} Flut 🌊`.repeat(repeats)
        const [[, payload, packet]] = await Promise.all([next('message'), client.publishAsync('page', sent, { qos })])
        if (payload.toString() !== sent || packet.qos !== qos) return `changed at QoS ${qos}`
      }
    }
    return 'echoed'
  }
  const outcome = await Promise.race([talk(), next('close').then(() => 'closed'), next('error').then(() => 'closed')])
  if (client.connected) await client.endAsync()
  return outcome
}

async function main (certificate, ...urls) {
  const site = http.createServer((_, response) => response.setHeader('Content-Type', 'text/html').end('<!doctype html>'))
  await once(site.listen(0, '127.0.0.1').unref(), 'listening')
  const browser = await launch(certificate)
  try {
    const page = await browser.newPage()
    page.on('console', (message) => console.error(message.text()))
    await page.goto(`http://127.0.0.1:${site.address().port}/`, { timeout: 120000 })
    await page.addScriptTag({ path: require.resolve('mqtt/dist/mqtt.min') })
    for (const url of urls) {
      for (const protocolVersion of [4, 5]) console.log(await page.evaluate(converse, { url, protocolVersion }))
    }
  } finally {
    await browser.close()
  }
}

main(...process.argv.slice(2))
