'use strict'

const js = require('@eslint/js')

const names = ['Buffer', 'clearTimeout', 'console', 'process', 'setTimeout']

module.exports = [
  js.configs.recommended,
  { languageOptions: { sourceType: 'commonjs', globals: Object.fromEntries(names.map((name) => [name, 'readonly'])) } }
]
