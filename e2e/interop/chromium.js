'use strict'
// Headless Chromium that reaches only 127.0.0.1 and trusts one certificate. CHROMIUM names it, if it is not `chromium` on the PATH.

const { createHash, X509Certificate } = require('node:crypto')
const fs = require('node:fs')
const path = require('node:path')
const { chromium } = require('playwright-core')

function launch (certificate) {
  const key = new X509Certificate(fs.readFileSync(certificate)).publicKey.export({ type: 'spki', format: 'der' })
  const onPath = process.env.PATH.split(path.delimiter).map((folder) => path.join(folder, 'chromium')).find(fs.existsSync)
  return chromium.launch({
    executablePath: process.env.CHROMIUM ?? onPath,
    args: [
      '--disable-gpu',
      '--disable-quic',
      '--no-proxy-server',
      '--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1',
      `--ignore-certificate-errors-spki-list=${createHash('sha256').update(key).digest('base64')}`
    ]
  })
}

module.exports = { launch }
