// A page is a function of what is known: it returns a tree of h(), and draw() changes the document
// to match. Text stays text: there is no way to markup from here.

const svgTags = new Set([
  'svg', 'g', 'path', 'line', 'rect', 'circle', 'text', 'tspan', 'polyline', 'title', 'desc',
  'defs', 'clipPath',
])

/**
 * An element. Properties that begin with "on" are listeners; "style" is an object; "key" finds the
 * element again among its siblings; false and null leave an attribute out. Children are elements,
 * texts, lists of them, or nothing.
 */
export function h(tag, props, ...children) {
  return { tag, props: props ?? {}, children: flat(children, []) }
}

function flat(children, out) {
  for (const c of children) {
    if (Array.isArray(c)) flat(c, out)
    else if (c !== null && c !== undefined && c !== false && c !== true) {
      out.push(typeof c === 'object' ? c : String(c))
    }
  }
  return out
}

/** Makes the children of an element those that are given, and keeps what is there already. */
export function draw(parent, ...children) {
  children = flat(children, [])
  const keyed = new Map()
  for (const node of parent.childNodes) {
    if (node.key !== undefined) keyed.set(node.key, node)
  }
  let at = parent.firstChild
  for (const c of children) {
    const key = c.props?.key
    let node = key !== undefined ? keyed.get(key) : at
    if (node && key === undefined && node.key !== undefined) node = null
    if (!node || !fits(node, c)) node = create(c)
    if (node !== at) parent.insertBefore(node, at)
    else at = at.nextSibling
    update(node, c)
  }
  while (at) {
    const next = at.nextSibling
    at.remove()
    at = next
  }
}

const fits = (node, c) => typeof c === 'string' ? node.nodeType === 3
  : node.nodeType === 1 && node.localName === c.tag && node.key === c.props.key

function create(c) {
  if (typeof c === 'string') return document.createTextNode(c)
  const node = svgTags.has(c.tag) ? document.createElementNS('http://www.w3.org/2000/svg', c.tag)
    : document.createElement(c.tag)
  node.key = c.props.key
  node.props = {}
  return node
}

function update(node, c) {
  if (typeof c === 'string') {
    if (node.data !== c) node.data = c
    return
  }
  const old = node.props
  node.props = c.props
  for (const name in old) if (!(name in c.props)) set(node, name, null, old[name])
  for (const name in c.props) {
    if (name === 'style' || c.props[name] !== old[name]) set(node, name, c.props[name], old[name])
  }
  if (!c.props.own) draw(node, c.children) // else a script of the page fills it
}

function set(node, name, value, old) {
  if (name === 'key' || name === 'own') return
  if (name.startsWith('on')) node[name] = value
  else if (name === 'style') {
    for (const p in old ?? {}) if (!value || !(p in value)) node.style.removeProperty(p)
    for (const p in value ?? {}) {
      if (old?.[p] !== value[p]) node.style.setProperty(p, value[p])
    }
  } else if (name === 'value') {
    // what somebody types is theirs: only a new value from the page replaces it
    if (value !== old) node.value = value ?? ''
  } else if (value === null || value === undefined || value === false) node.removeAttribute(name)
  else node.setAttribute(name, value === true ? '' : value)
}
