// The form that undoes the changes of an interval, in a bucket with keep_history. It undoes only
// what a dry run has shown.

import { get, send } from './api.js'
import { bucketHeader } from './buckets.js'
import { confirmed } from './confirm.js'
import { h } from './dom.js'
import { dateTime } from './format.js'
import {
  button,
  checkbox,
  field,
  form,
  messageBar,
  pollView,
  runChange,
  textArea,
  textInput,
} from './forms.js'
import { isActive, jobSummary } from './jobs.js'
import { parseKey } from './keys.js'
import { viewState } from './router.js'

const pollIntervalMs = 1000

export function undoPage(bucket) {
  const inputs = { since: '', until: '', prefix: '', keys: '', overwrite: false }
  const view = viewState('undo', () => pollView({ bucket, inputs }, load, pollIntervalMs))
  return [
    bucketHeader(bucket, view.settings, 'Undo'),
    h('div', { class: 'stack narrow' },
      undoForm(view),
      view.pollProblem &&
        h('p', { class: 'bar message bad', role: 'alert' },
          `This page may be out of date: ${view.pollProblem.message}.`,
        ),
      view.job &&
        h('section', { class: 'card' }, jobSummary(view.job, h('a', { href: '#/backups' }, 'All jobs'))),
    ),
  ]
}

async function load(view) {
  view.settings ??= await get(`/v1/buckets/${view.bucket}`)
  if (!view.job || !isActive(view.job)) return
  const job = await get(`/v1/jobs/${view.job.id}`)
  if (job.id === view.job.id) view.job = job
}

function undoForm(view) {
  const { inputs, job } = view
  const isRunning = job && isActive(job)
  const isPreviewed = job?.state === 'succeeded' && view.previewedInputs === JSON.stringify(inputs)
  const time = { type: 'datetime-local', step: 1 }
  return form(view, { class: 'card', onsubmit: () => startDryRun(view) },
    h('p', {}, 'Gives each key that was changed in this interval its earlier state.'),
    h('div', { class: 'fields' },
      field('Since', textInput(inputs, 'since', { ...time, required: true }), 'In your time zone.'),
      field('Until', textInput(inputs, 'until', time), 'If empty, until the dry run.'),
    ),
    h('div', { class: 'fields' },
      field('Key prefix', textInput(inputs, 'prefix', { placeholder: 'all keys' })),
      field('Only these keys', textArea(inputs, 'keys', { rows: 2 }), 'One on each line.'),
    ),
    checkbox(inputs, 'overwrite', 'Also revert keys that were written again later'),
    messageBar(view),
    h('p', { class: 'actions' },
      h('button', { class: 'main', disabled: isRunning }, 'Dry run'),
      button('Undo the changes', () => startUndo(view), { class: 'danger', disabled: !isPreviewed }),
    ),
  )
}

function undoRequest({ since, until, prefix, keys, overwrite }) {
  const names = keys.split('\n').filter(Boolean).map((key) => ({ base64: btoa(parseKey(key)) }))
  return {
    since: new Date(since).toISOString(),
    // Include the whole last second, because the console shows times without fractions.
    until: until ? new Date(Date.parse(until) + 999).toISOString() : undefined,
    prefix: prefix || undefined,
    keys: names.length > 0 ? names : undefined,
    overwrite,
  }
}

function startDryRun(view) {
  return runChange(view, async () => {
    const request = { ...undoRequest(view.inputs), dry_run: true }
    view.job = await send('POST', `/v1/undo/${view.bucket}`, request)
    view.previewedInputs = JSON.stringify(view.inputs)
  })
}

function startUndo(view) {
  return runChange(view, async () => {
    const request = undoRequest(view.inputs)
    request.until ??= view.job.started // later writes were not in the dry run
    const laterWrites = request.overwrite ? 'are reverted too' : 'keep their values'
    const question = {
      question: `Undo the changes in ${view.bucket}?`,
      detail: `This reverts the changes from ${dateTime(request.since)} to ${dateTime(request.until)}. Keys that were written again later ${laterWrites}.`,
      action: 'Undo',
    }
    if (!(await confirmed(question))) return
    view.job = await send('POST', `/v1/undo/${view.bucket}`, request)
    view.previewedInputs = null
  })
}
