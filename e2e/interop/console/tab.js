'use strict'
// A browser tab with the console. It records script errors, CSP violations and requests to other origins.

const path = require('node:path')
const { URLSearchParams } = require('node:url')

class Tab {
  static async create (browser, origin, problems) {
    const page = await browser.newPage({ viewport: { width: 1360, height: 860 } })
    page.setDefaultTimeout(60000)
    page.on('pageerror', (error) => problems.push(error.stack))
    page.on('request', (request) => request.url().startsWith(`${origin}/`) || problems.push(`request to ${request.url()}`))
    page.on('response', (response) => response.status() < 400 || response.url().includes('/v1/') || problems.push(`missing ${response.url()}`))
    await page.exposeFunction('reportViolation', (directive) => problems.push(directive))
    await page.addInitScript(() =>
      globalThis.addEventListener('securitypolicyviolation', (event) => globalThis.reportViolation(event.effectiveDirective)))
    return Object.assign(new Tab(), { page, origin })
  }

  open (name, parameters) {
    return this.page.goto(`${this.origin}/#/${name}?${new URLSearchParams(parameters)}`)
  }

  /** Waits until an element that matches `selector` contains `text`. */
  see (text, selector = 'main') {
    return this.page.locator(selector, { hasText: text }).first().waitFor()
  }

  button (name, scope = 'body') {
    return this.page.locator(scope).getByRole('button', { name, exact: true })
  }

  follow (name) {
    return this.page.locator('main').getByRole('link', { name, exact: true }).first().click()
  }

  /** Opens the dialog of an action, fills in its fields and confirms it. */
  async act (name, fields = {}) {
    await this.button(name, 'main').click()
    for (const [field, value] of Object.entries(fields)) {
      const control = this.page.locator(`dialog [name=${field}]`)
      await (value === true ? control.check() : control.fill(value))
    }
    await this.button(name, 'dialog').click()
    await this.page.locator('dialog').waitFor({ state: 'detached' })
  }

  async screenshot (name) {
    const directory = process.env.TIDEMILL_SCREENSHOTS
    if (directory) await this.page.screenshot({ path: path.join(directory, `${name}.png`), caret: 'initial' })
  }
}

module.exports = { Tab }
