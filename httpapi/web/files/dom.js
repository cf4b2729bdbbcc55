// A small virtual DOM. A page is a function of the current state that returns a tree of h(), and
// render() updates the document to match. Strings always become text nodes, never markup.

const svgNamespace = 'http://www.w3.org/2000/svg'
const svgTags = new Set([
  'svg',
  'g',
  'path',
  'line',
  'rect',
  'circle',
  'text',
  'tspan',
  'polyline',
  'title',
])

/**
 * Describes an element. Its props are attributes, with these exceptions:
 *
 *   key             identifies the element among its siblings; the default is its position
 *   onclick, on…    event listeners
 *   style           an object with CSS properties
 *   value, checked  the state of a form control, which its listener must store for the next redraw
 *
 * An attribute that is false, null or undefined is omitted. Children are elements, strings, numbers
 * or arrays of them. Booleans, null and undefined are skipped, so `condition && h(…)` works.
 */
export function h(tag, props, ...children) {
  return { tag, props: props ?? {}, children }
}

/** Joins the class names that are not falsy. */
export function classes(...names) {
  return names.filter(Boolean).join(' ')
}

let renderApp = null
let isRedrawScheduled = false

/** Sets the function that renders the whole console, and calls it. */
export function mount(renderer) {
  renderApp = renderer
  renderApp()
}

/** Schedules a redraw after the state has changed. Calls within one frame are coalesced. */
export function redraw() {
  if (isRedrawScheduled) return
  isRedrawScheduled = true
  requestAnimationFrame(() => {
    isRedrawScheduled = false
    renderApp()
  })
}

/** Updates the children of an element. Nodes are reused, so they keep focus and scroll position. */
export function render(parent, ...children) {
  const reusable = new Map()
  for (const node of parent.childNodes) reusable.set(node.identity, node)

  const nodes = new Map() // from each DOM node to its description, in order
  for (const { identity, child } of flatten(children, 'position')) {
    const existing = reusable.get(identity)
    reusable.delete(identity)
    const node = existing && isSameKind(existing, child) ? existing : createNode(child)
    node.identity = identity
    nodes.set(node, child)
  }

  // Remove first: moving an element past an obsolete one would take the focus from it.
  for (const node of [...parent.childNodes]) {
    if (!nodes.has(node)) node.remove()
  }
  let next = parent.firstChild
  for (const [node, child] of nodes) {
    if (node === next) next = next.nextSibling
    else parent.insertBefore(node, next)
    updateNode(node, child)
  }
}

/**
 * Yields the children that are not skipped, each with its identity. Skipped children and arrays
 * count as one position, so that they do not change the identity of what follows them.
 */
function* flatten(children, path) {
  for (const [index, child] of children.entries()) {
    if (child === null || child === undefined || typeof child === 'boolean') continue
    const position = `${path} ${index}`
    if (Array.isArray(child)) yield* flatten(child, position)
    else if (typeof child !== 'object') yield { identity: position, child: String(child) }
    else if (child.props.key === undefined) yield { identity: position, child }
    else yield { identity: `key ${child.props.key}`, child }
  }
}

function isSameKind(node, child) {
  if (typeof child === 'string') return node.nodeType === Node.TEXT_NODE
  return node.localName === child.tag
}

function createNode(child) {
  if (typeof child === 'string') return document.createTextNode(child)
  if (svgTags.has(child.tag)) return document.createElementNS(svgNamespace, child.tag)
  return document.createElement(child.tag)
}

function updateNode(node, child) {
  if (typeof child === 'string') {
    if (node.data !== child) node.data = child
    return
  }

  render(node, ...child.children) // first, because the value of a select must be among its options
  const previous = node.props ?? {}
  node.props = child.props
  for (const name of Object.keys({ ...previous, ...child.props })) {
    updateProp(node, name, child.props[name], previous[name])
  }
}

function updateProp(node, name, value, previous) {
  if (name === 'key') return
  if (name === 'style') {
    updateStyle(node, value ?? {}, previous ?? {})
  } else if (name === 'value') {
    const text = String(value ?? '')
    if (String(node.value) !== text) node.value = text
  } else if (name === 'checked') {
    node.checked = Boolean(value)
  } else if (name.startsWith('on')) {
    node[name] = value ?? null
  } else if (value !== previous) {
    updateAttribute(node, name, value)
  }
}

// The Content-Security-Policy forbids the style attribute, but allows setting single properties.
function updateStyle(node, style, previous) {
  for (const property of Object.keys(previous)) {
    if (!(property in style)) node.style.removeProperty(property)
  }
  for (const [property, value] of Object.entries(style)) {
    if (previous[property] !== value) node.style.setProperty(property, value)
  }
}

function updateAttribute(node, name, value) {
  if (value === null || value === undefined || value === false) node.removeAttribute(name)
  else node.setAttribute(name, value === true ? '' : value)
}
