'use strict'
// The content and the actions of each page.

const assert = require('node:assert/strict')
const { once } = require('node:events')

async function clients ({ tab, page }) {
  await tab.open('clients')
  await tab.see('sensor-100')
  assert.equal(await page.locator('tbody tr').count(), 50)
  await tab.screenshot('clients')
  await tab.button('Next').click()
  await tab.see('sensor-190')
  await tab.button('Previous').click()
  await tab.see('historian')
  await page.getByRole('searchbox').fill('worker')
  await tab.see('worker-1', 'tbody tr:only-child')
  await tab.follow('worker-1')
  await tab.see('$share/billing/orders/#', '[aria-label=Subscriptions]')
  await tab.see(/Subscribed.*Connected/, '.timeline')
  await tab.screenshot('client')
  await page.goBack()
  await tab.see('worker-1', 'tbody tr:only-child')
}

async function disconnectAndBan ({ tab, page, traffic }) {
  const client = await traffic.connect('valve')
  await tab.open('clients', { id: 'valve' })
  await tab.button('Disconnect').click()
  await page.keyboard.press('Enter')
  // Enter selects Cancel, so the broker still responds to this client.
  await assert.rejects(client.publishAsync('secret/key', '', { qos: 1 }), { code: 0x87 })
  const [[packet]] = await Promise.all([once(client, 'disconnect'), tab.act('Disconnect')])
  assert.equal(packet.reasonCode, 0x98)
  await tab.see(/Denied.*secret\/key/, '.timeline')
  await tab.act('Ban', { reason: 'Faulty firmware' })
  await assert.rejects(traffic.connect('valve'), { code: 0x8a })
  await tab.open('bans')
  await tab.see(/valve.*Faulty firmware/, 'tr')
  await tab.screenshot('bans')
  await tab.act('Remove')
  await tab.see('No bans found')
  await traffic.connect('valve')
}

async function topics ({ tab, page, traffic }) {
  const [client, payload] = [await traffic.connect('display'), '{"serial":12345678901234567890}']
  await client.subscribeAsync('plant/notice')
  await tab.open('topics', { topic: 'plant/notice' })
  await tab.button('Start').click()
  await tab.see('Live', '.badge')
  const [[, received]] = await Promise.all([once(client, 'message'), tab.act('Publish', { payload, retain: true })])
  assert.equal(String(received), payload)
  await tab.see(payload, '.tail')
  await tab.see(payload, '.tree')
  await tab.see('"serial": 12345678901234567890', '.payload')
  await page.locator('.node', { hasText: 'line-0' }).press('ArrowRight')
  await tab.see('sensor-100{"celsius"', '.tree')
  await tab.screenshot('topics')
  await tab.act('Delete')
  await tab.see('This topic has no retained message')
  await tab.button('Publish').click()
  await page.locator('dialog [name=topic]').fill('plant/#')
  await page.keyboard.press('Enter')
  await tab.see('The request failed', 'dialog')
}

async function tailIsBounded ({ tab, page, traffic }) {
  await tab.open('topics', { topic: 'burst' })
  await tab.button('Start').click()
  await tab.see('Live', '.badge')
  for (let bursts = 0; bursts < 100 && !await page.getByText(/\d skipped/).isVisible(); bursts++) {
    await Promise.all(Array.from({ length: 900 }, () => traffic.publish('burst', 'x'.repeat(4000), { qos: 0 })))
  }
  await tab.see(/\d skipped/, '.badge')
  await tab.see('Newest 100 of')
  assert.equal(await page.locator('.tail tbody tr').count(), 100)
}

async function sessionsAndGroups ({ tab }) {
  await tab.open('sessions')
  await tab.see(/tabletOffline.*\d (B|KiB)/, 'tr')
  await tab.screenshot('sessions')
  await tab.follow('tablet')
  await tab.act('Delete session')
  await tab.see('no persistent session')
  await tab.open('groups')
  await tab.see('billingorders/#', 'tr')
  await tab.screenshot('groups')
  await tab.follow('billing')
  await tab.see('worker-1', '[aria-label=Members]')
  await tab.screenshot('group')
}

async function streams ({ tab, page, token }) {
  const firstOrder = async (consumer) => {
    const request = { headers: { Authorization: `Bearer ${token}` }, data: { consumer, max: 1, wait: '20s' } }
    const { messages } = await (await page.request.post(`${tab.origin}/v1/streams/orders/receive`, request)).json()
    return JSON.parse(messages[0].payload).order
  }
  assert.equal(await firstOrder('mailer'), 1)
  await tab.open('streams')
  await tab.see('ordersorders/#', 'tr')
  await tab.screenshot('streams')
  await tab.follow('orders')
  await tab.see('{"order":', '[aria-label="Latest messages"]')
  await tab.screenshot('stream')
  await tab.act('Reset', { last: 'latest' })
  assert.ok(await firstOrder('mailer') > 2)
  await tab.act('Delete')
  await tab.see('No consumers found')
  await tab.act('Purge', { name: 'orders' })
  assert.ok(await firstOrder() > 2)
}

async function whyAndTrace ({ tab, page, traffic }) {
  await traffic.publish('commands/pump-7', 'start')
  await tab.open('why', { client: 'pump-7' })
  await page.getByLabel('Topic').fill('commands/pump-7')
  await page.getByLabel('Since').fill('15m')
  await tab.button('Explain').click()
  await tab.see('Subscription', '.chain .bad')
  await tab.see(/Commands\/pump-7/)
  await tab.screenshot('why')
  await tab.act('Start trace', { client: 'pump-7', filter: '', payloads: true })
  await traffic.publish('Commands/pump-7', 'traced payload')
  await tab.see(/Acknowledged.*traced payload/, '[aria-label=Entries]')
  await tab.screenshot('trace')
  await tab.open('traces')
  await tab.see('Recordingpump-7', 'tr')
  await tab.screenshot('traces')
  await tab.act('Delete')
  await tab.see('No traces')
  await tab.open('why', { client: 'pump-7', topic: 'Commands/pump-7' })
  await tab.see('Delivered', '.verdict.good')
}

async function clusterPages ({ tab }) {
  await tab.open('overview')
  await tab.see(/Connected1\d\d/, '.legend')
  await tab.see(/Received[1-9]/, '[aria-label="Messages per second"]')
  await tab.see(/Acknowledgment[\d.]+ m?s/, '.legend')
  await tab.see('gateway', '.finding')
  await tab.screenshot('overview')
  await tab.open('brokers')
  await tab.see(/Group 0.*Epoch/, '.tiles li')
  await tab.screenshot('brokers')
  await tab.open('bridges')
  await tab.see('Running', '[aria-label=cloud]')
  await tab.screenshot('bridges')
}

module.exports = { clients, disconnectAndBan, topics, tailIsBounded, sessionsAndGroups, streams, whyAndTrace, clusterPages }
