const js = require('@eslint/js')

module.exports = [
  js.configs.recommended,
  {
    rules: {
      // tsc reports undefined names, and it knows the globals of a browser.
      'no-undef': 'off',
      eqeqeq: 'error',
      'max-lines-per-function': ['error', 70],
      'prefer-const': 'error'
    }
  }
]
