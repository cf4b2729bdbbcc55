// Small elements that several pages use.

import { h, redraw } from './dom.js'
import { nodeColor } from './format.js'

/** The title of a page, with a line of explanation. */
export function headline(title, ...explanation) {
  return h('div', { class: 'headline' }, h('h1', {}, title), h('p', { class: 'soft' }, explanation))
}

export function loading() {
  return h('p', { class: 'soft wait' }, 'Loading …')
}

/** A square in the color of a node. */
export function nodeDot(name) {
  return h('span', { class: 'dot', style: { '--c': nodeColor(name) } })
}

/** Buttons of which one is pressed. options is a list of [label, value]. */
export function choiceButtons(options, chosen, onChoose) {
  return options.map(([label, value]) => {
    function choose() {
      onChoose(value)
      redraw()
    }
    return h(
      'button',
      { type: 'button', 'aria-pressed': String(value === chosen), onclick: choose },
      label,
    )
  })
}

let copiedText = null

/** A button that copies text. Browsers offer the clipboard only with HTTPS or on localhost. */
export function copyButton(text) {
  if (!navigator.clipboard) return null

  async function copy() {
    await navigator.clipboard.writeText(text)
    copiedText = text
    redraw()
  }
  return h('button', { type: 'button', class: 'quiet', onclick: copy },
    copiedText === text ? 'Copied' : 'Copy',
  )
}

/** The title of a view. crumbs is a list of [label, href]. All but title are optional. */
export function titleBar({ crumbs = [], title, subtitle = undefined, actions = undefined }) {
  const links = crumbs.map(([label, href]) => h('a', { href }, label))
  return h('div', { class: 'title-bar' },
    h('div', {},
      links.length > 0 && h('nav', { class: 'crumbs', 'aria-label': 'Breadcrumbs' }, links),
      h('h1', {}, title),
      subtitle && h('p', { class: 'soft' }, subtitle),
    ),
    actions && h('div', { class: 'actions' }, actions),
  )
}

/** A table. A column is { title, class, isHidden }; hidden titles are for screen readers. */
export function table(caption, columns, rows) {
  const heading = (column) =>
    h('th', { scope: 'col', class: column.class },
      h('span', { class: column.isHidden && 'unseen' }, column.title),
    )
  return h('table', {},
    h('caption', { class: 'unseen' }, caption),
    h('thead', {}, h('tr', {}, columns.map(heading))),
    h('tbody', {}, rows),
  )
}

/** A list of [name, content]. Falsy entries are skipped. */
export function factList(facts) {
  return h('dl', { class: 'facts' },
    facts.filter(Boolean).map(([name, content]) => [h('dt', {}, name), h('dd', {}, content)]),
  )
}
