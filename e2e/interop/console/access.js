'use strict'
// The pages for users and tenants.
const assert = require('node:assert/strict')
const { createHash } = require('node:crypto')
const { once } = require('node:events')

const MARKUP = 'plant-a/<img src=x onerror=alert(1)>/?#'

async function users ({ tab, page, traffic }) {
  await tab.open('users')
  await tab.button('Add user').click()
  await page.getByLabel('Username', { exact: true }).fill(MARKUP)
  await tab.button('Add user', 'dialog').click()
  const password = await page.locator('[name=generated]').inputValue()
  await tab.screenshot('user-password')
  await tab.button('Close').click()
  await tab.act('Set rules', { rules: '[{"deny": "publish", "topics": "<b>/#"}]' })
  await tab.see(`${MARKUP}StoredDeny publish <b>/#`, 'tr')
  assert.equal(await page.locator('main img, main b').count(), 0)
  await tab.screenshot('users')
  const client = await traffic.connect('stored', { username: MARKUP, password })
  await assert.rejects(client.publishAsync('<b>/x', '', { qos: 1 }), { code: 0x87 })
  await Promise.all([once(client, 'disconnect'), tab.act('Delete')])
  await tab.see('No users found')

  await tab.act('Import', { lines: `# Meters\nmeter-9:DIGEST$sha256$prefix$$${createHash('sha256').update('old').digest('base64')}\n` })
  await traffic.connect('meter-9', { username: 'meter-9', password: 'old' })
  await tab.act('Set password', { password: 'new' })
  await traffic.connect('meter-9', { username: 'meter-9', password: 'new' })
}

async function tenants ({ tab, page, traffic }) {
  await tab.open('users')
  await tab.act('Add user', { name: 'plant-a/mixer', password: 'secret' })
  await traffic.connect('mixer', { username: 'plant-a/mixer', password: 'secret', properties: { sessionExpiryInterval: 600 } })
  await tab.open('tenants')
  await tab.see('plant-aActive1 of 11 of 50', 'tr')
  await tab.screenshot('tenants')
  await tab.follow('Clients')
  await tab.see('$t/plant-a/mixer', 'tbody tr:only-child')
  await tab.open('sessions')
  await tab.see('historian')
  await page.getByLabel('Tenant', { exact: true }).selectOption('plant-a')
  await tab.see('$t/plant-a/mixer', 'tbody tr:only-child')
  await tab.open('clients', { tenant: MARKUP })
  await tab.see(MARKUP, 'select')
  assert.equal(await page.locator('main img').count(), 0)
}

module.exports = { users, tenants }
