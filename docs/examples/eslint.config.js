'use strict'

const js = require('@eslint/js')

const names = [
  'AbortSignal', 'TextDecoder', 'TextEncoder', 'URLSearchParams', 'WebSocket',
  'clearInterval', 'crypto', 'document', 'fetch', 'location', 'setInterval', 'setTimeout'
]

module.exports = [
  js.configs.recommended,
  { files: ['*/*.js'], languageOptions: { globals: Object.fromEntries(names.map((name) => [name, 'readonly'])) } },
  { files: ['*.js'], languageOptions: { sourceType: 'commonjs' } }
]
