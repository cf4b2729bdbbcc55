// Navigation. The part of the address after # selects the view, so every view can be bookmarked.

import { confirmed, dismissQuestion } from './confirm.js'
import { redraw } from './dom.js'

let shownHash = location.hash // differs from location.hash while the user decides whether to leave
let view = null // the state of the current view
let viewName = null
let handover = {} // what the previous view has left for it

/**
 * The current address. For #/data/carts/alice?a=b, page is 'data', path is ['carts', 'alice'] and
 * query is 'a=b'. Path and query are still percent-encoded, because keys need not be text.
 */
export function route() {
  const [address, ...query] = shownHash.replace(/^#\/?/, '').split('?')
  const [page, ...path] = address.split('/')
  return { page, path, query: query.join('?') }
}

/**
 * Returns the state of the current view. create(handover) makes it at the first call after a
 * navigation, or if the name differs, because a change of permissions has selected another view.
 *
 * If the state has a method hasUnsavedChanges that returns true, leaving the view needs a
 * confirmation. Its optional method leaveWarning returns the text for that.
 */
export function viewState(name, create) {
  if (view === null || name !== viewName) {
    viewName = name
    view = create(handover)
    handover = {}
  }
  return view
}

export function isCurrentView(state) {
  return state === view
}

/** Resolves to true if there are no unsaved changes, or if the user discards them. */
export async function mayLeave() {
  if (!view?.hasUnsavedChanges?.()) return true
  return confirmed({
    question: 'Discard your changes?',
    detail: view.leaveWarning?.() || 'What you have entered on this page has not been saved.',
    action: 'Discard',
  })
}

/** Discards the state of the current view, without asking. */
export function resetView() {
  dismissQuestion() // it is about what this view has shown
  view = null
  redraw()
}

/** Shows another view, or the same one again, without asking about unsaved changes. */
export function navigate(hash, fieldsForNextView = {}) {
  handover = fieldsForNextView
  if (hash !== location.hash) history.pushState(null, '', hash)
  showCurrentAddress()
}

function showCurrentAddress() {
  const isOtherPage = location.hash.split('?')[0] !== shownHash.split('?')[0]
  shownHash = location.hash
  resetView()
  if (!isOtherPage) return
  document.getElementById('page').focus({ preventScroll: true })
  scrollTo(0, 0)
}

addEventListener('hashchange', async () => {
  if (location.hash === shownHash) return
  if (await mayLeave()) showCurrentAddress()
  else history.pushState(null, '', shownHash || '#/')
})

addEventListener('beforeunload', (event) => {
  if (view?.hasUnsavedChanges?.()) event.preventDefault()
})
