// Updates the DOM in place from a description, so that focus, text selection and scroll positions survive a refresh.

import { escapeInvisible } from './format.js'

/**
 * @typedef {Record<string, string | number | boolean | undefined | ((event: never) => unknown)>} Attributes
 * @typedef {{tag: string, attributes: Attributes, children: View[]}} Tag
 * @typedef {Tag | string | number | false | undefined | Views} View
 * @typedef {View[]} Views
 */

const SVG_TAGS = new Set(['svg', 'path'])
/** @type {WeakMap<Element, {attributes: Attributes, nodes: Map<string, Element | Text>}>} */
const rendered = new WeakMap()
let draw = () => {}
let scheduled = false

/**
 * Describes an element. `key` identifies a list item, and `on…` attributes are event handlers. Strings become text nodes.
 * @param {string} tag The name and the classes, such as `div.card.wide`.
 * @param {Attributes} attributes
 * @param {View[]} children
 * @returns {Tag}
 */
export function h (tag, attributes = {}, ...children) {
  const [name, ...classes] = tag.split('.')
  return { tag: name, attributes: { class: classes.join(' ') || undefined, ...attributes }, children }
}

/** @param {Element} root @param {() => View} view */
export function mount (root, view) {
  draw = () => render(root, view())
  draw()
}

/** Schedules one update of the mounted view. Event handlers do this automatically. */
export function redraw () {
  if (scheduled) return
  scheduled = true
  queueMicrotask(() => {
    scheduled = false
    draw()
  })
}

/** @param {Element} root @param {View} view */
export function render (root, view) {
  update(root, h(root.localName, {}, view))
}

/** @param {Element} element @param {Tag} tag */
function update (element, { attributes, children }) {
  const previous = rendered.get(element)
  const nodes = updateChildren(element, previous?.nodes ?? new Map(), children)
  for (const name in { ...previous?.attributes, ...attributes }) {
    if (name !== 'key' && attributes[name] !== previous?.attributes[name]) setAttribute(element, name, attributes[name])
  }
  rendered.set(element, { attributes, nodes })
}

/** @param {Element} element @param {string} name @param {Attributes[string]} value */
function setAttribute (element, name, value) {
  if (name.startsWith('on')) {
    Reflect.set(element, name, typeof value !== 'function' ? null : (/** @type {never} */ event) => {
      value(event)
      redraw()
    })
  } else if (name === 'value') {
    Reflect.set(element, name, value ?? '')
  } else if (value === undefined || value === false) {
    element.removeAttribute(name)
  } else {
    element.setAttribute(name, value === true ? '' : String(value))
  }
}

/** @param {Element} parent @param {Map<string, Element | Text>} previous @param {View[]} children */
function updateChildren (parent, previous, children) {
  /** @type {typeof previous} */
  const nodes = new Map()
  /** @param {View[]} views @param {string} path */
  const visit = (views, path) => views.forEach((view, index) => {
    if (view === false || view === undefined || view === '') return
    if (Array.isArray(view)) return visit(view, `${path}${index}.`)
    let key = typeof view === 'object' ? `${path}${view.tag}:${view.attributes.key ?? index}` : `${path}${index}`
    if (nodes.has(key)) key += `\0${index}`
    nodes.set(key, nodeFor(view, previous.get(key)))
  })
  visit(children, '')
  for (const [key, node] of previous) if (!nodes.has(key)) node.remove()
  let position = parent.firstChild
  for (const node of nodes.values()) {
    // Moving a node removes its focus, so the other nodes move instead.
    if (node === position || node.contains(document.activeElement)) position = node.nextSibling
    else parent.insertBefore(node, position)
  }
  return nodes
}

/** @param {Tag | string | number} view @param {Element | Text | undefined} existing */
function nodeFor (view, existing) {
  if (typeof view !== 'object') {
    const [node, content] = [existing ?? new Text(), escapeInvisible(String(view))]
    if (node.nodeValue !== content) node.nodeValue = content
    return node
  }
  const namespace = SVG_TAGS.has(view.tag) ? 'http://www.w3.org/2000/svg' : 'http://www.w3.org/1999/xhtml'
  const element = existing instanceof Element ? existing : document.createElementNS(namespace, view.tag)
  update(element, view)
  return element
}
