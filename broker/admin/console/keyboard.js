// Keyboard shortcuts.

import { href } from './location.js'
import { PAGES } from './pages.js'
import { showDialog } from './ui/dialog.js'
import { h } from './ui/dom.js'

let previousKey = ''

export function showShortcuts () {
  const shortcuts = [
    ['/', 'Focus the first field'], ['j k', 'Next or previous row'], ['Esc', 'Leave a field or dialog'],
    ...PAGES.map(({ key, title }) => [`g ${key}`, title])
  ]
  showDialog('Keyboard shortcuts', h('ul.shortcuts', {}, shortcuts.map(([keys, label]) =>
    h('li', {}, h('span', {}, label), keys.split(' ').map((key) => h('kbd', {}, key))))))
}

/** @param {Element | null | undefined} element */
export function focus (element) {
  if (element instanceof HTMLElement) element.focus()
}

/** @param {number} step */
function focusRow (step) {
  const rows = [...document.querySelectorAll('main tbody tr:has(a)')]
  focus(rows[rows.findIndex((row) => row.contains(document.activeElement)) + step]?.querySelector('a'))
}

/** @param {KeyboardEvent} event */
export function handleKey (event) {
  const { key, target } = event
  if (event.ctrlKey || event.metaKey || event.altKey || document.querySelector('dialog[open]')) return
  const page = previousKey === 'g' && PAGES.find((page) => page.key === key)
  const typing = target instanceof HTMLElement && target.matches('input, textarea, select')
  previousKey = page || typing ? '' : key
  if (typing && key !== 'Escape') return
  if (typing) target.blur()
  else if (page) location.hash = href(page.name)
  else if (key === '/') focus(document.querySelector('main input'))
  else if (key === '?') showShortcuts()
  else if (key === 'j' || key === 'k') focusRow(key === 'j' ? 1 : -1)
  else return
  event.preventDefault()
}
