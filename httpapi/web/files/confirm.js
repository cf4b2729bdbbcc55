// The confirmation dialog for actions that cannot be undone.

import { h, render } from './dom.js'

let resolveAnswer = null // of the latest question

function dialogElement() {
  return /** @type {HTMLDialogElement} */ (document.getElementById('ask'))
}

/** Closes the dialog, as if the user had declined. */
export function dismissQuestion() {
  resolveAnswer?.(false)
  dialogElement().close()
}

/**
 * Asks a question, and resolves to whether the user has pressed the button named action. If
 * mustType is given, that button stays disabled until the user has typed this text.
 */
export function confirmed({ question, detail, action, mustType = undefined }) {
  const dialog = dialogElement()
  let typed = ''

  function onInput(event) {
    typed = event.target.value
    renderDialog()
  }

  function renderDialog() {
    const isLocked = mustType !== undefined && typed !== mustType
    const input = h('input', {
      oninput: onInput,
      autofocus: true,
      autocomplete: 'off',
      spellcheck: 'false',
    })
    render(
      dialog,
      h('form', { method: 'dialog' },
        h('h2', { id: 'question' }, question),
        h('p', {}, detail),
        mustType !== undefined &&
          h('label', {}, 'Type ', h('code', {}, mustType), ' to confirm', input),
        h('p', { class: 'actions' },
          h('button', { value: 'yes', class: 'main', disabled: isLocked }, action),
          h('button', { value: 'no', autofocus: mustType === undefined }, 'Go back'),
        ),
      ),
    )
  }

  resolveAnswer?.(false) // this question replaces one that is still open
  dialog.replaceChildren() // forget what was typed into the previous dialog
  renderDialog()
  dialog.returnValue = ''
  dialog.showModal()
  return new Promise((resolve) => {
    resolveAnswer = resolve
    dialog.onclose = () => {
      // The event is delivered later, so it may be that of the previous question.
      if (!dialog.open) resolve(dialog.returnValue === 'yes')
    }
  })
}
