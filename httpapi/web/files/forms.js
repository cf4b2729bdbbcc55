// Form controls, and the life cycle of a view that loads and changes something.
//
// The state of such a view has the fields isLoading, isBusy (a change is in progress) and message,
// which is { tone, text } or null.

import { Problem } from './api.js'
import { h, redraw } from './dom.js'
import { sentence } from './format.js'
import { isCurrentView, navigate } from './router.js'
import { state } from './state.js'

/** The reason why the console did not make a change. Its message is shown as it is. */
export class Refusal extends Error {}

/** Starts load(view), which fills in the view, and returns the view at once. */
export function loadView(view, load) {
  view.isLoading = true
  load(view).catch((error) => showError(view, error, '')).finally(() => {
    view.isLoading = false
    redraw()
  })
  return view
}

/**
 * Like loadView, but repeats load(view) while the view is shown. view.pollProblem is the Problem of
 * the latest attempt, or null.
 */
export function pollView(view, load, intervalMs) {
  async function poll() {
    try {
      await load(view)
      view.pollProblem = null
    } catch (error) {
      if (!(error instanceof Problem)) throw error
      view.pollProblem = error
    }
    view.isLoading = false
    redraw()
    setTimeout(pollIfShown, intervalMs)
  }

  function pollIfShown() {
    if (!isCurrentView(view)) return
    const needsLogin = state.problem?.status === 401
    if (document.hidden || needsLogin) setTimeout(pollIfShown, intervalMs)
    else poll()
  }
  view.isLoading = true
  poll()
  return view
}

const unknownOutcomeAdvice = 'The change may still have been applied. Check before you repeat it.'

/** Runs a change, unless one is in progress, and shows why it has failed. */
export async function runChange(view, change) {
  if (view.isBusy) return
  const focused = /** @type {HTMLElement} */ (document.activeElement)
  view.isBusy = true
  view.message = null
  redraw()
  try {
    await change()
  } catch (error) {
    showError(view, error, error.hasUnknownOutcome ? unknownOutcomeAdvice : 'Nothing was changed.')
  } finally {
    view.isBusy = false
    redraw()
    // Controls lose the focus while they are disabled. This runs after the redraw has enabled them.
    requestAnimationFrame(() => {
      if (isCurrentView(view) && isFocusLost()) focused.focus()
    })
  }
}

function isFocusLost() {
  const { activeElement } = document
  return activeElement === document.body || !activeElement.checkVisibility() // in a closed dialog
}

/** Makes an error the view's message. outcome is a sentence to add to that of a failed request. */
export function showError(view, error, outcome) {
  if (error instanceof Refusal) {
    view.message = { tone: 'warn', text: error.message }
  } else if (error instanceof Problem) {
    const context = error.document.code === 'read_only' ? 'The cluster is read-only: ' : ''
    view.message = { tone: 'bad', text: `${sentence(context + error.message)} ${outcome}` }
  } else {
    throw error // a bug in the console
  }
}

/** Awaits the read that precedes a change. If it fails, nothing has been changed. */
export async function precheck(read) {
  try {
    return await read
  } catch (error) {
    if (!(error instanceof Problem)) throw error
    throw new Refusal(
      `Nothing was changed, because the current state could not be read: ${error.message}.`,
    )
  }
}

/**
 * Shows another view after a successful change, unless the user has already left. The new view
 * starts with the success message, and with the fields of handover.
 */
export function finishChange(view, hash, text, handover = {}) {
  if (isCurrentView(view)) navigate(hash, { ...handover, message: { tone: 'good', text } })
}

export function messageBar({ message }) {
  if (!message) return null
  return h(
    'p',
    { class: `bar message ${message.tone}`, role: message.tone === 'good' ? 'status' : 'alert' },
    message.text,
  )
}

/** A form that cannot be edited or submitted while a change of the view is in progress. */
export function form(view, props, ...children) {
  function onsubmit(event) {
    event.preventDefault()
    props.onsubmit()
  }
  return h('form', { ...props, onsubmit }, h('fieldset', { disabled: view.isBusy }, children))
}

/** A control with its label, and an optional hint below it. */
export function field(label, control, hint) {
  return h('label', { class: 'field' },
    h('span', {}, label),
    control,
    hint && h('small', { class: 'soft' }, hint),
  )
}

// The following controls edit model[name]. props.afterInput is called after each change.

export function textInput(model, name, props = {}) {
  return h('input', { autocomplete: 'off', spellcheck: 'false', ...binding(model, name, props) })
}

export function textArea(model, name, props = {}) {
  return h('textarea', { spellcheck: 'false', ...binding(model, name, props) })
}

/** options is a list of [value, label]. Values are strings. */
export function select(model, name, options, props = {}) {
  return h('select', binding(model, name, props),
    options.map(([value, label]) => h('option', { value }, label)),
  )
}

export function checkbox(model, name, label) {
  function onchange(event) {
    model[name] = event.target.checked
    redraw()
  }
  const input = h('input', { type: 'checkbox', name, checked: model[name], onchange })
  return h('label', { class: 'checkbox' }, input, label)
}

function binding(model, name, { afterInput = null, ...props }) {
  function oninput(event) {
    model[name] = event.target.value
    afterInput?.()
    redraw()
  }
  return { name, value: model[name], oninput, ...props }
}

/** A button that does not submit its form. The page is redrawn after action. */
export function button(label, action, props = {}) {
  function onclick() {
    action()
    redraw()
  }
  return h('button', { type: 'button', onclick, ...props }, label)
}
