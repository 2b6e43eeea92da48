'use strict'
// The pages for users and tenants.
const assert = require('node:assert/strict')
const { createHash } = require('node:crypto')
const { once } = require('node:events')

const MARKUP = '<img src=x onerror=alert(1)>/?#'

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

module.exports = { users }
