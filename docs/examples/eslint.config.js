'use strict'

const js = require('@eslint/js')

const names = [
  'AbortSignal', 'TextDecoder', 'TextEncoder', 'URLSearchParams', 'WebSocket',
  'clearInterval', 'crypto', 'document', 'fetch', 'location', 'setInterval', 'setTimeout'
]

module.exports = [
  js.configs.recommended,
  { files: ['*/*.js'], languageOptions: { globals: Object.fromEntries(names.map((name) => [name, 'readonly'])) } },
  { files: ['clients/*.js'], languageOptions: { sourceType: 'commonjs', globals: { console: 'readonly', process: 'readonly' } } },
  { files: ['*.js'], languageOptions: { sourceType: 'commonjs' } }
]
