// The timeline of a key in a bucket with keep_history, and the difference between two of its states.
//
// A state is the key as one write or delete has left it: { modified, versions, deleted, expired }.
// Its first version is the written value, and the others are siblings; see values.js.

import { get } from './api.js'
import { diffLines, withoutDistantLines } from './diff.js'
import { h, redraw } from './dom.js'
import { bytes, dateTime, plural } from './format.js'
import { button, precheck, Refusal, runChange, showError } from './forms.js'
import { pretty } from './json.js'
import { bringBack, eraseKey } from './key_changes.js'
import { keyTarget } from './keys.js'
import { mayManage, mayWrite } from './session.js'
import { decodeVersion, toHexLines, wholeValues } from './values.js'
import { table } from './widgets.js'

const pageSize = 10
const comparedBytes = 128 << 10 // of each value
const maxShownLines = 1000
const maxPreviewCharacters = 60

async function readPage({ bucket, key }, cursor, previewBytes) {
  const position = cursor ? `&cursor=${encodeURIComponent(cursor)}` : ''
  const query = `history=true&limit=${pageSize}&preview=${previewBytes}${position}`
  const page = await get(`/v1/kv/${keyTarget(bucket, key, query)}`)
  const states = page.versions.map(({ values, ...state }) =>
    ({ ...state, versions: values.map(decodeVersion), pageCursor: cursor }),
  )
  return { states, since: page.since, cursor: page.cursor }
}

/** Adds the next page to view.history, and at first selects the latest change. */
export async function loadHistory(view) {
  const page = await readPage(view, view.history?.cursor, comparedBytes)
  const states = [...(view.history?.states ?? []), ...page.states]
  view.history = { from: states[1] ?? states[0], to: states[0], ...view.history, ...page, states }
}

const columns = [
  { title: 'From' },
  { title: 'To' },
  { title: 'Version', class: 'fill-width' },
  { title: 'Actions', isHidden: true },
]

export function historyCard(view) {
  const { states, since, cursor } = view.history
  const disabled = view.isBusy
  async function loadOlder() {
    view.isBusy = true
    await loadHistory(view).catch((error) => showError(view, error, ''))
    view.isBusy = false
    redraw()
  }
  return h('section', { class: 'card history' },
    h('div', { class: 'card-title' },
      h('h2', {}, `History since ${dateTime(since)}`),
      states.length > 0 && mayManage(view.bucket) &&
        button('Erase', () => eraseKey(view), { class: 'danger', disabled }),
    ),
    states.length === 0
      ? h('p', { class: 'soft' }, 'No versions.')
      : h('div', { class: 'table' },
          table('Versions, newest first', columns, states.map((state) => stateRow(view, state))),
        ),
    cursor && h('p', { class: 'actions' }, button('Show older', loadOlder, { disabled })),
    states.length > 1 && difference(view.history),
  )
}

function stateRow(view, state) {
  const { history, entry } = view
  const time = dateTime(state.modified)
  function selector(side) {
    function onchange() {
      history[side] = state
      redraw()
    }
    const checked = history[side] === state
    return h('td', {},
      h('input', { type: 'radio', name: side, 'aria-label': `Compare ${side} ${time}`, checked, onchange }),
    )
  }
  const written = state.deleted || state.expired ? null : state.versions[0]
  const isCurrent = entry.versions.length === 1 && entry.versions[0].id === written?.id
  const mayBringBack = written && !isCurrent && mayWrite(view.bucket, view.key)
  return h('tr', {},
    selector('from'),
    selector('to'),
    h('td', { class: 'long fill-width' },
      h('b', { title: state.modified }, time),
      h('div', { class: 'soft' }, written ? summary(state) : state.deleted ? 'Deleted' : 'Expired'),
    ),
    h('td', {},
      h('div', { class: 'row-actions' },
        isCurrent && h('span', { class: 'tag' }, 'Current'),
        mayBringBack && button('Bring back', () => restore(view, state), { disabled: view.isBusy }),
      ),
    ),
  )
}

function summary({ versions: [{ text, size, contentType }, ...siblings] }) {
  const facts = [`${bytes(size)} of ${contentType}`]
  if (siblings.length > 0) facts.push(plural(siblings.length, 'sibling'))
  if (text === null) return facts.join(', ')
  const beginning = text.slice(0, maxPreviewCharacters)
  return [`${facts.join(', ')}: `, h('bdi', {}, beginning === text ? text : `${beginning}…`)]
}

function restore(view, state) {
  return runChange(view, async () => {
    let [version] = state.versions
    if (!version.isComplete) {
      const { states } = await precheck(readPage(view, state.pageCursor, wholeValues))
      const whole = states.find((other) => other.modified === state.modified)?.versions[0]
      if (!whole || whole.id !== version.id) {
        throw new Refusal('Nothing was changed: the history has changed since you opened it. Reload the page.')
      }
      version = whole
    }
    await bringBack(view, version)
  })
}

function difference(history) {
  const { from, to } = history
  // The page is redrawn for each keystroke.
  if (history.compared?.from !== from || history.compared.to !== to) {
    history.compared = { from, to, changes: withoutDistantLines(diffLines(linesOf(from), linesOf(to))) }
  }
  const { changes } = history.compared
  const isPartial = [...from.versions, ...to.versions].some((version) => !version.isComplete)
  const line = ({ sign, text }) =>
    h({ '-': 'del', '+': 'ins' }[sign] ?? 'span', {}, `${sign} ${text}\n`)
  return [
    h('h2', {}, `Changes from ${dateTime(from.modified)} to ${dateTime(to.modified)}`),
    isPartial &&
      h('p', { class: 'warn' }, `Only the first ${bytes(comparedBytes)} of each value are compared.`),
    changes.some(({ sign }) => sign !== '…')
      ? h('pre', { class: 'code diff', tabindex: 0 },
          changes.slice(0, maxShownLines).map(line),
          changes.length > maxShownLines && `… ${plural(changes.length - maxShownLines, 'more line')}`,
        )
      : h('p', { class: 'soft' }, 'No difference.'),
  ]
}

function linesOf({ versions }) {
  return versions.flatMap(({ text, data, isJSON }, index) => {
    // Without commas, adding a last field changes one line instead of two.
    const shown = isJSON ? pretty(text).replaceAll(',\n', '\n') : text ?? toHexLines(data)
    return [...(index > 0 ? [`(sibling ${index})`] : []), ...shown.split('\n')]
  })
}
