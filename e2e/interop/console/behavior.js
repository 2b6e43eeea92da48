'use strict'
// Behavior that all pages share: keyboard use, themes, narrow windows, outages and polling.

const assert = require('node:assert/strict')
const { Tab } = require('./tab')

const refresh = (page) => page.evaluate(async () => (await import('/console/api/poll.js')).refreshAll())

async function focusAndSelectionSurviveARefresh ({ tab, page, traffic }) {
  await page.keyboard.type('gc')
  await tab.see('historian')
  await page.keyboard.type('/pump')
  await tab.see('pump-7', 'tbody tr:only-child')
  await page.keyboard.press('Escape')
  await page.keyboard.press('j')
  await page.evaluate(() => globalThis.getSelection().selectAllChildren(globalThis.document.activeElement))
  await traffic.connect('pump-1')
  await refresh(page)
  await tab.see('pump-1', 'tbody tr:first-child')
  assert.equal(await page.locator(':focus').textContent(), 'pump-7')
  assert.equal(await page.evaluate(() => String(globalThis.getSelection()).trim()), 'pump-7')
}

async function darkAndNarrow ({ tab, page }) {
  const background = () => page.evaluate(() => globalThis.getComputedStyle(globalThis.document.body).backgroundColor)
  const [light, wide] = [await background(), page.viewportSize()]
  await tab.button('Switch theme').click()
  assert.notEqual(await background(), light)
  await page.setViewportSize({ width: 390, height: 800 })
  for (const [name, text] of [['overview', 'gateway'], ['clients', 'sensor-100'], ['topics', 'plant']]) {
    await tab.open(name)
    await tab.see(text)
    assert.equal(await page.locator('html').evaluate((root) => root.scrollWidth), 390, name)
    await tab.screenshot(`narrow-${name}`)
  }
  await page.setViewportSize(wide)
  await tab.button('Switch theme').click()
}

async function outages ({ tab, page }) {
  await tab.open('overview')
  // This test has one broker, so it adds a missing broker to the real response.
  await page.route('**/v1/overview', async (route) =>
    route.fulfill({ json: { ...await (await route.fetch()).json(), missing: [{ broker: 'b-9', reason: 'is unreachable' }] } }))
  await refresh(page)
  await tab.see('b-9 is missing', '.issues')
  await tab.see('b-9Missing', 'tr')
  await page.unrouteAll({ behavior: 'wait' })
  await page.context().setOffline(true)
  await refresh(page)
  await tab.see('Showing data from')
  await tab.see('Messages per second', '.stale')
  await tab.screenshot('stale')
  await page.keyboard.type('gs')
  await tab.see('Cannot load the data')
  await page.context().setOffline(false)
  await refresh(page)
  await tab.see('historian')
}

async function ratesIgnoreARestartedBroker ({ page }) {
  const broker = (member, incarnation, uptimeMs, count) => ({
    status: { member, incarnation },
    uptimeMs,
    counters: { messagesSent: count },
    deliveryLatency: { boundsMicros: [1000, 2000], cumulativeCounts: [count / 2, count], count }
  })
  const samples = [[broker('a', '1', 1000, 100), broker('b', '1', 10, 2)], [broker('a', '1', 3000, 300), broker('b', '2', 900, 80)]]
  const result = await page.evaluate(async (samples) => {
    const { intervalsBetween, percentile99, rate } = await import('/console/api/rates.js')
    const intervals = intervalsBetween(...samples.map((brokers) => ({ brokers })))
    return [rate(intervals, 'messagesSent'), percentile99(intervals, 'deliveryLatency')]
  }, samples)
  assert.deepEqual(result, [100, 0.00198])
}

async function aHiddenTabSendsNoRequests ({ browser, hub, problems }) {
  const tab = await Tab.create(browser, hub, problems)
  await tab.page.clock.install()
  await tab.open('clients')
  await tab.see('plant', 'tr')
  // Headless Chromium never hides a tab.
  const requestsInAMinute = async (hidden) => {
    await tab.page.evaluate((value) => {
      globalThis.requests = 0
      globalThis.fetch = () => new Promise(() => globalThis.requests++)
      Object.defineProperty(globalThis.document, 'hidden', { value, configurable: true })
      globalThis.document.dispatchEvent(new globalThis.Event('visibilitychange'))
    }, hidden)
    await tab.page.clock.runFor(60000)
    return tab.page.evaluate(() => globalThis.requests)
  }
  assert.equal(await requestsInAMinute(true), 0)
  assert.equal(await requestsInAMinute(false), 2)
  await tab.page.close()
}

module.exports = { focusAndSelectionSurviveARefresh, darkAndNarrow, outages, ratesIgnoreARestartedBroker, aHiddenTabSendsNoRequests }
