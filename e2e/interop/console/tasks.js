'use strict'
// Subscribers, subtrees, backlogs, plots, listeners, routes and the history of the charts.

const assert = require('node:assert/strict')

const MARKUP = '<img src=x>'

async function subscribersAndBacklogs ({ tab, page, traffic }) {
  const client = await traffic.connect(`z${MARKUP}`, { properties: { sessionExpiryInterval: 600 } })
  await client.subscribeAsync('orders/+', { qos: 1 })
  await client.endAsync()
  await tab.open('sessions')
  await page.getByLabel('Order').selectOption('backlog')
  await tab.see(`z${MARKUP}Offline`, 'tbody tr:first-child')
  await tab.open('topics', { topic: 'orders/eu' })
  await tab.button('Subscribers').click()
  await tab.see(/bridge\/cloud.*billing.*stream\/orders.*worker-1Connected.*z<img src=x>Offline/, 'dialog')
  await tab.screenshot('subscribers')
}

async function plotAndSubtree ({ tab, page, traffic }) {
  await tab.open('topics', { topic: 'cold' })
  await tab.button('Start').click()
  await tab.see('Live', '.badge')
  for (const payload of ['-18.5', 'off', '-21', `{"${MARKUP}": {"volts": 3.3}}`]) await traffic.publish('cold', payload, { retain: true })
  await tab.see('cold-21', '.legend')
  await tab.see('-18.5-19.75-21', '.y-axis')
  await page.getByLabel('Value to plot').selectOption('1')
  await tab.see(`cold: ${MARKUP}.volts3.3`, '.legend')

  await traffic.publish(`cold/${MARKUP}`, 'x', { retain: true })
  await tab.button('Delete subtree').click()
  await tab.see(/Delete 2 retained messages.*<img src=x>/, 'dialog')
  await tab.screenshot('subtree')
  await tab.button('Delete subtree', 'dialog').click()
  await tab.see('It had 2 messages', '#toast')

  await page.getByLabel('Topic filter').fill('plant/line-0/#')
  await tab.button('Restart').click()
  await tab.see('Newest 100 of')
  await tab.screenshot('plot')
}

async function listenersAndRoutes ({ tab }) {
  await tab.open('brokers')
  await tab.see(/mqtt:\/\/.*Anonymous access1\d\d/, '[aria-label=Listeners]')
  await tab.screenshot('listeners')
  await tab.open('bridges')
  await tab.see(/mqtt:[^–]*–[1-9].*Outboundorders\/#plant/, '[aria-label=cloud]')
  await tab.screenshot('routes')
}

/** Extends a real sample to one hour with 5,000 messages per second. */
async function chartsStartWithTheLastHour ({ tab, page }) {
  await page.route('**/v1/overview/history', async (route) => {
    const json = await (await route.fetch()).json()
    const last = json.brokers[0].at(-1)
    assert.ok(json.timeMs >= last.timeMs)
    json.brokers[0] = Array.from({ length: 118 }, (_, index) => ({
      ...last, timeMs: last.timeMs - (117 - index) * 30000, uptimeMs: index * 30000, counters: { ...last.counters, messagesReceived: index * 150000 }
    }))
    await route.fulfill({ json })
  }, { times: 1 })
  await tab.open('overview')
  await page.reload()
  await page.locator('[aria-label="Messages per second"] svg').hover()
  await tab.see('Received5,000', '.legend')
  await tab.screenshot('history')
}

module.exports = { subscribersAndBacklogs, plotAndSubtree, listenersAndRoutes, chartsStartWithTheLastHour }
