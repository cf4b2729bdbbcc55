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
