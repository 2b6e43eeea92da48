'use strict'
// Tests the web console: `run.js CERTIFICATE MQTT_PORT ADMIN_PORT HUB_ADMIN_PORT`. The hub has no token.
// The token files are in the working directory. TIDEMILL_SCREENSHOTS selects a directory for screenshots.

const assert = require('node:assert/strict')
const fs = require('node:fs')
const { launch } = require('../chromium')
const { signIn, ...security } = require('./security')
const { Tab } = require('./tab')
const { startTraffic } = require('./traffic')

const CHECKS = { signIn, ...require('./pages'), ...require('./tasks'), ...require('./access'), ...require('./behavior'), ...security }

async function main (certificate, mqttPort, ...adminPorts) {
  const [origin, hub] = adminPorts.map((port) => `http://127.0.0.1:${port}`)
  const [token, readOnlyToken] = ['admin.token', 'read-only.token'].map((file) => fs.readFileSync(file, 'utf8'))
  const [traffic, browser] = await Promise.all([startTraffic(mqttPort), launch(certificate)])
  const problems = []
  const tab = await Tab.create(browser, origin, problems)
  try {
    for (const [name, check] of Object.entries(CHECKS)) {
      console.log(name)
      await check({ tab, page: tab.page, browser, traffic, hub, token, readOnlyToken, problems })
      assert.deepEqual(problems, [])
    }
    console.log('all checks passed')
  } catch (error) {
    console.error(problems, (await tab.page.locator('body').innerText()).slice(0, 3000))
    throw error
  } finally {
    traffic.stop()
    await browser.close()
  }
}

main(...process.argv.slice(2))
