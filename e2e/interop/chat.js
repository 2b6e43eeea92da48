'use strict'
// Two people use the page of docs/examples/chat: `chat.js CERTIFICATE WS_PORT HTTP_PORT`. SCREENSHOT names a file for a picture.

const assert = require('node:assert/strict')
const { once } = require('node:events')
const fs = require('node:fs/promises')
const http = require('node:http')
const net = require('node:net')
const path = require('node:path')
const { pipeline } = require('node:stream')
const mqtt = require('mqtt')
const { launch } = require('./chromium')

const FOLDER = path.join(module.path, '../../docs/examples/chat')

async function listen (server) {
  await once(server.listen(0, '127.0.0.1').unref(), 'listening')
  return server.address().port
}

async function serveFile (request, response) {
  const [name, type] = request.url.endsWith('.js') ? [path.basename(request.url), 'javascript'] : ['index.html', 'html']
  response.setHeader('Content-Type', `text/${type}`).end(await fs.readFile(path.join(FOLDER, name)))
}

async function enter (browser, url, name) {
  const page = await browser.newPage({ viewport: { width: 700, height: 520 } })
  page.setDefaultTimeout(120000)
  page.on('pageerror', assert.ifError)
  await page.goto(url)
  await page.getByText('Connected to').waitFor()
  await page.getByLabel('Name').fill(name)
  return page
}

async function main (certificate, wsPort, httpPort) {
  const links = []
  const relay = net.createServer((link) => links.push(pipeline(link, net.connect(wsPort, '127.0.0.1'), link, () => {})))
  const url = `http://127.0.0.1:${await listen(http.createServer(serveFile))}/?ws=${await listen(relay)}&http=${httpPort}`
  const [browser, pages, said] = [await launch(certificate), [], []]
  const allSee = async (text) => {
    said.push(text)
    for (const page of pages) {
      await page.locator('article').nth(said.length - 1).waitFor()
      assert.deepEqual(await page.locator('article p').allTextContents(), said)
    }
  }
  const say = async (page, text) => {
    await page.getByLabel('Message').fill(text)
    await page.getByLabel('Message').press('Enter')
    await allSee(text)
  }
  try {
    pages.push(await enter(browser, url, 'Anna'))
    await say(pages[0], 'High tide is at six 🌊')
    pages.push(await enter(browser, url, '<i>Bert</i>'))
    await say(pages[1], '<img src=x onerror=alert(1)> stays text')
    assert.deepEqual(await pages[0].locator('article b').allTextContents(), ['Anna', '<i>Bert</i>'])

    links.forEach((link) => link.destroy())
    await say(pages[0], 'Sent while the WebSocket was away')
    for (const page of pages) await page.getByText('Connected to').waitFor()
    if (process.env.SCREENSHOT) await pages[0].screenshot({ path: process.env.SCREENSHOT })

    // More than one frame, with properties that the page does not use.
    const [long, properties] = ['ebb '.repeat(20000), { payloadFormatIndicator: true, messageExpiryInterval: 600, contentType: 'a' }]
    const device = await mqtt.connectAsync(`ws://127.0.0.1:${wsPort}`, { protocolVersion: 5 })
    await device.publishAsync('chat/lobby', long, { qos: 1, properties })
    await device.endAsync()
    await allSee(long)
  } finally {
    await browser.close()
  }
}

main(...process.argv.slice(2))
