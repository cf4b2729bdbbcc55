// One key: its value or its siblings, the editor, its history and its replicas. The same view
// creates a key.

import { get, nodeTime } from './api.js'
import { bucketsCrumb, bucketType } from './buckets.js'
import { confirmed } from './confirm.js'
import { classes, h, redraw } from './dom.js'
import { copyIntoDraft, draftFields, emptyDraft, isEdited, keepExpiryOf } from './draft.js'
import { bytes, count, dateTime, duration, list, plural } from './format.js'
import {
  button,
  field,
  form,
  loadView,
  messageBar,
  precheck,
  Refusal,
  runChange,
  showError,
  textInput,
} from './forms.js'
import { combine, pretty } from './json.js'
import { deleteKey, keepSibling, saveDraft } from './key_changes.js'
import { historyCard, loadHistory } from './key_history.js'
import { lastListing } from './key_table.js'
import { formatKey, keyHash, parseKey } from './keys.js'
import { levelField, withLevel } from './levels.js'
import { loadReplicas, replicasCard } from './replicas.js'
import { mayLeave, navigate, viewState } from './router.js'
import { mayRead, mayWrite, writablePrefixes } from './session.js'
import { state } from './state.js'
import { isSameEntry, missingEntry, readEntry, toHexLines, wholeValues } from './values.js'
import { factList, loading, titleBar } from './widgets.js'

const initialPreviewBytes = 128 << 10 // of each sibling; more is loaded on request
const maxShownCharacters = 20_000
const maxShownBinaryBytes = 256
const maxNamedConflicts = 10

function createView(bucket, key) {
  return {
    bucket,
    key,
    previewBytes: initialPreviewBytes,
    level: '', // of reads; see levels.js
    settings: null,
    entry: null, // what the page shows, and what a write replaces; see values.js
    replicas: null,
    history: null, // see key_history.js
    draft: null, // see draft.js
    originalDraft: null,
    hasConflict: false, // the entry is newer than the one from which the draft was made
    hasUnsavedChanges() {
      return this.draft !== null && isEdited(this.draft, this.originalDraft)
    },
  }
}

export function keyPage(bucket, key, level) {
  const view = viewState(
    'key',
    (handover) => loadView({ ...createView(bucket, key), level, ...handover }, loadKey),
  )
  const versions = view.entry?.versions ?? []
  return [
    titleBar({
      crumbs: crumbs(bucket),
      title: h('bdi', { class: 'key' }, formatKey(key)),
      actions: [view.settings && levelSelector(view), versions.length > 0 && keyActions(view)],
    }),
    view.isLoading && loading(),
    !view.draft && messageBar(view),
    view.entry && ['one', '1', 'local'].includes(level) &&
      h('p', { class: 'bar message warn' },
        `A read at r=${level} may miss recent writes. Changes made here still need a quorum.`,
      ),
    !view.entry && view.replicas && replicasCard(view.replicas, { showsValues: true }),
    view.entry &&
      h('div', { class: classes('key-view', versions.length > 1 && 'has-siblings') },
        h('div', { class: 'stack' },
          storedCard(view),
          view.draft && editor(view),
          view.history && historyCard(view),
        ),
        view.replicas && replicasCard(view.replicas),
      ),
  ]
}

export function newKeyPage(bucket) {
  const view = viewState(
    'new key',
    () => loadView({ ...createView(bucket, ''), isNew: true }, prepareNewKey),
  )
  return [
    titleBar({ crumbs: crumbs(bucket), title: 'New key' }),
    view.isLoading && loading(),
    !view.draft && messageBar(view),
    view.draft &&
      h('div', { class: 'stack narrow' },
        view.entry.versions.length > 0 && storedCard(view),
        editor(view),
      ),
  ]
}

function levelSelector({ bucket, key, level, settings }) {
  const choice = { r: level }
  return levelField(choice, settings, async () => {
    if (await mayLeave()) navigate(withLevel(keyHash(bucket, key), choice.r))
  })
}

function crumbs(bucket) {
  return [...bucketsCrumb(), [bucket, lastListing(bucket).hash]]
}

async function loadKey(view) {
  const { bucket, key, previewBytes, level, writtenContext } = view
  if (!mayRead(bucket, key)) throw new Refusal('You have no permission to read this key.')
  view.settings = await get(`/v1/buckets/${bucket}`)
  try {
    view.entry = await readEntry(bucket, key, { previewBytes, level, atLeast: writtenContext })
    if (view.entry.versions.length !== 1 && mayWrite(bucket, key)) openEditor(view)
    if (view.settings.keep_history) await loadHistory(view)
  } catch (error) {
    showError(view, error, '') // the replicas need no quorum, and matter most without one
  }
  view.isLoading = false
  redraw() // the value does not wait for a replica that is slow
  view.replicas = await loadReplicas(bucket, key)
}

async function prepareNewKey(view) {
  const { bucket } = view
  const [grantedPrefix] = writablePrefixes(bucket)
  if (grantedPrefix === undefined) {
    throw new Refusal('You have no permission to write to this bucket.')
  }
  view.settings = await get(`/v1/buckets/${bucket}`)
  const { prefix } = lastListing(bucket)
  view.key = mayWrite(bucket, prefix) ? prefix : grantedPrefix
  view.typedKey = formatKey(view.key)
  view.entry = missingEntry
  openEditor(view)
}

function openEditor(view) {
  const { versions } = view.entry
  view.draft = emptyDraft(versions)
  if (versions.length === 1) copyIntoDraft(view.draft, versions[0])
  view.originalDraft = { ...view.draft }
  view.hasConflict = false
}

function isComplete(entry) {
  return entry.versions.every((version) => version.isComplete)
}

function keyActions(view) {
  if (!mayWrite(view.bucket, view.key)) return h('span', { class: 'tag' }, 'Read-only access')

  function edit() {
    view.message = null
    openEditor(view)
  }
  const isEditable = !view.draft && isComplete(view.entry)
  return [
    isEditable && button('Edit', edit, { class: 'main', disabled: view.isBusy }),
    button('Delete', () => deleteKey(view), { class: 'danger', disabled: view.isBusy }),
  ]
}

function loadWholeValues(view) {
  return runChange(view, async () => {
    const options = { previewBytes: wholeValues, level: view.level }
    const entry = await precheck(readEntry(view.bucket, view.key, options))
    if (view.draft && !isSameEntry(entry, view.entry)) {
      view.hasConflict = true
      keepExpiryOf(view.draft, entry.versions)
    }
    view.previewBytes = wholeValues
    view.entry = entry
  })
}

/** The stored state of the key. While a single value is edited, the editor takes its place. */
function storedCard(view) {
  const { versions, wasDeleted } = view.entry
  if (versions.length === 0) {
    return h('p', { class: 'card' },
      wasDeleted ? 'This key was deleted, or has expired.' : 'This key does not exist.',
    )
  }
  if (versions.length === 1 && view.draft && !view.hasConflict) return null

  const texts = versions.map(displayText)
  const commonLines = linesInAll(texts)
  const article = (version, index) =>
    h('article', { key: version.id },
      h('pre', { tabindex: 0 }, markDifferences(texts[index], commonLines)),
      versionFacts(version),
      versionActions(view, version),
    )
  const totalSize = versions.reduce((sum, version) => sum + version.size, 0)

  return h('section', { class: 'card' },
    versions.length === 1 ? h('h2', {}, 'Stored value') : siblingsHeading(versions),
    !isComplete(view.entry) &&
      h('p', { class: 'actions' },
        h('span', { class: 'soft' },
          `Only the beginning of ${bytes(totalSize)} is loaded. Load all of it to edit or download it.`,
        ),
        button('Load all', () => loadWholeValues(view), { disabled: view.isBusy }),
      ),
    h('div', { class: 'versions' }, versions.map(article)),
  )
}

function siblingsHeading(versions) {
  return [
    h('h2', { class: 'warn' }, `${versions.length} siblings from concurrent writes`),
    h('p', { class: 'soft' },
      'No write was lost. The newest comes first, and lines that differ are marked.',
    ),
  ]
}

const displayTexts = new WeakMap() // by version, because the page is redrawn for each keystroke

/** The beginning of a value, for display. Browsers are slow with all of a large one. */
function displayText(version) {
  if (!displayTexts.has(version)) displayTexts.set(version, formatVersion(version))
  return displayTexts.get(version)
}

function formatVersion({ text, data, size, isJSON }) {
  let shown
  let shownBytes
  if (text === null) {
    shown = toHexLines(data.subarray(0, maxShownBinaryBytes))
    shownBytes = maxShownBinaryBytes
  } else {
    const beginning = text.slice(0, maxShownCharacters)
    shown = isJSON ? pretty(beginning) : beginning
    shownBytes = new TextEncoder().encode(beginning).length
  }
  return size > shownBytes ? `${shown}\n… ${count(size - shownBytes)} more bytes` : shown
}

// A line that is last in one sibling and not in another differs only by its comma.
const withoutComma = (line) => line.replace(/,$/, '')

/** The lines that all texts have, or null if there is nothing to compare. */
function linesInAll(texts) {
  if (texts.length < 2) return null
  const [first, ...others] = texts.map((text) => new Set(text.split('\n').map(withoutComma)))
  return new Set([...first].filter((line) => others.every((lines) => lines.has(line))))
}

function markDifferences(text, commonLines) {
  if (!commonLines) return text
  const markLine = (line) => (commonLines.has(withoutComma(line))
    ? `${line}\n`
    : h('mark', {}, `${line}\n`))
  return text.split('\n').map(markLine)
}

function versionFacts({ contentType, size, modified, expires }) {
  const secondsLeft = Math.max(0, expires - nodeTime()) / 1000
  const facts = [
    ['Value', `${bytes(size)} of ${contentType}`],
    ['Written', dateTime(modified)],
    [
      'Expires',
      expires === Infinity ? 'never' : `${dateTime(expires)}, in ${duration(secondsLeft)}`,
    ],
  ]
  return factList(facts)
}

function versionActions(view, version) {
  if (!version.isComplete) return null
  const isResolvable = view.draft !== null && view.entry.versions.length > 1
  const props = { disabled: view.isBusy }
  return h('p', { class: 'actions' },
    isResolvable && button('Keep this one', () => keepSibling(view, version), props),
    isResolvable && button('Copy to editor', () => startFrom(view, version), props),
    button('Download', () => download(version, view.key), { class: isResolvable && 'quiet' }),
  )
}

function download(version, key) {
  const link = document.createElement('a')
  // Never the stored type: the browser must not run an HTML value with the console's origin.
  link.href = URL.createObjectURL(new Blob([version.data], { type: 'application/octet-stream' }))
  link.download = formatKey(key).split('/').at(-1) || 'value'
  link.click()
  setTimeout(() => URL.revokeObjectURL(link.href), 10_000)
}

/** Replaces the content of the editor by a version. Resolves to false if the user declines. */
async function startFrom(view, version) {
  const { draft } = view
  const hasOwnText = draft.text !== '' && draft.text !== view.copiedText
  const question = {
    question: 'Replace the text in the editor?',
    detail: 'What you have typed there is discarded.',
    action: 'Replace',
  }
  if (hasOwnText && !(await confirmed(question))) return false
  copyIntoDraft(draft, version)
  view.copiedText = draft.text
  view.message = null
  redraw()
  return true
}

async function combineSiblings(view) {
  const { versions } = view.entry
  const { text, conflicts } = combine(versions.map((version) => version.text))
  if (!(await startFrom(view, { ...versions[0], text, data: new TextEncoder().encode(text) }))) {
    return
  }

  const places = conflicts.slice(0, maxNamedConflicts).map((path) => path || 'the whole value')
  const unnamedCount = conflicts.length - places.length
  if (unnamedCount > 0) places.push(plural(unnamedCount, 'more field'))
  const conflictText = conflicts.length > 0
    ? ` The siblings disagree on ${list(places)}; the newest was taken.`
    : ''
  view.message = {
    tone: 'warn',
    text: `Review the result before you save it. It restores anything that only one writer removed.${conflictText}`,
  }
}

const concurrencyHints = {
  siblings: 'A concurrent write is kept as a sibling.',
  lww: 'Of two writes at the same moment, this bucket keeps the later one.',
  merge: 'Sets all fields, including counters, to what you enter.',
  linearizable: 'Saved only if the key has not changed.',
}

function editor(view) {
  const { draft, entry, settings } = view
  const isMerge = entry.versions.length > 1
  const isCombinable = isMerge &&
    entry.versions.every((version) => version.isJSON && version.isComplete)
  // The editor starts empty for siblings, so saving it as it is would erase all of them.
  const isEmptyMerge = isMerge && !draft.file && draft.text.trim() === ''
  const isUntouched = entry.versions.length > 0 && !view.hasUnsavedChanges()

  return form(
    view,
    { class: 'card editor', onsubmit: () => save(view) },
    isMerge &&
      h('div', { class: 'card-title' },
        h('h2', {}, 'Merge the siblings'),
        isCombinable && button('Combine all', () => combineSiblings(view)),
      ),
    view.isNew && keyField(view),
    draftFields(draft, isMerge ? 'Merged value' : 'Value', settings),
    state.readOnlyReason &&
      h('p', { class: 'bar warn' }, `The cluster is read-only: ${state.readOnlyReason}`),
    messageBar(view),
    h('p', { class: 'actions' },
      h('button', { class: 'main', disabled: isEmptyMerge || isUntouched }, saveLabel(view)),
      cancelControl(view),
      h('span', { class: 'soft' }, concurrencyHints[bucketType(settings)]),
    ),
  )
}

function saveLabel({ entry, hasConflict }) {
  if (entry.versions.length === 0) return 'Create'
  if (hasConflict) return 'Overwrite'
  return entry.versions.length > 1 ? `Replace ${entry.versions.length} siblings` : 'Save'
}

function save(view) {
  if (mayWrite(view.bucket, view.key)) {
    saveDraft(view)
    return
  }
  const prefixes = writablePrefixes(view.bucket).map(formatKey).join(' or ')
  view.message = { tone: 'warn', text: `You may write only keys that begin with ${prefixes}.` }
  redraw()
}

function cancelControl(view) {
  if (view.isNew) return h('a', { class: 'button', href: lastListing(view.bucket).hash }, 'Cancel')
  if (view.entry.versions.length !== 1) return null

  async function closeEditor() {
    if (!(await mayLeave())) return
    view.draft = null
    view.message = null
    redraw()
  }
  return button('Cancel', closeEditor)
}

function keyField(view) {
  // What the page has learned about the previous key says nothing about this one.
  function afterInput() {
    view.key = parseKey(view.typedKey)
    view.entry = missingEntry
    view.draft.expires = null
    if (view.draft.ttlMode === 'keep') view.draft.ttlMode = 'default'
    view.hasConflict = false
    view.message = null
  }
  const input = textInput(view, 'typedKey', { class: 'key', required: true, afterInput })
  return field('Key', input, 'Write other bytes as \\xFF, and a backslash as \\\\.')
}
