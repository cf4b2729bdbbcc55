// The settings of a bucket: show, create, change, reset and drop.
//
// Saving sends a PATCH with only the fields that the user has edited. The page also holds the stored
// settings as JSON text, to notice changes by others and to show the fields that it does not know.

import { Problem, request, send } from './api.js'
import {
  bucketHeader,
  bucketsCrumb,
  bucketType,
  defaultSettings,
  loadBuckets,
  typeNames,
} from './buckets.js'
import { confirmed } from './confirm.js'
import { h, redraw } from './dom.js'
import { list, plural } from './format.js'
import {
  button,
  field,
  finishChange,
  form,
  loadView,
  messageBar,
  precheck,
  Refusal,
  runChange,
  select,
  textArea,
  textInput,
} from './forms.js'
import { formatFields, parseFields, pretty } from './json.js'
import { bucketHash, formatKey, isBucketName, keyFromText, keyToURL, parseKey } from './keys.js'
import { viewState } from './router.js'
import { isAdmin, mayManage } from './session.js'
import { loading, titleBar } from './widgets.js'

const knownSettings = Object.keys(defaultSettings)
  .concat('consistency', 'group', 'index', 'backup', 'keep_changes', 'keep_history')

const typeDescriptions = {
  siblings: 'Keeps all concurrent writes, for the application to merge.',
  lww: 'Keeps the latest of concurrent writes, and discards the others.',
  merge: 'Merges JSON objects field by field, and has counters.',
  linearizable: 'Orders all writes of a key, for locks and compare-and-set.',
}

function createView(bucket) {
  return {
    bucket,
    size: undefined, // the estimate, if the bucket has keys and the user may know
    storedText: null,
    stored: null,
    inputs: null,
    hasUnsavedChanges() {
      return this.inputs !== null && editedInputs(this).length > 0
    },
  }
}

function setStored(view, text) {
  view.storedText = text
  view.stored = JSON.parse(text)
  view.inputs = inputsFor(view.stored)
}

/** The settings as the strings in the form. */
function inputsFor(settings) {
  return {
    type: bucketType(settings),
    n: String(settings.n),
    group: formatKey(keyFromText(settings.group ?? '')),
    r: String(settings.r),
    w: String(settings.w),
    dw: String(settings.dw),
    sloppy: String(settings.sloppy),
    backup: String(settings.backup ?? true),
    ttl: settings.ttl === '0s' ? '' : settings.ttl,
    keep_changes: settings.keep_changes ?? '',
    keep_history: settings.keep_history ?? '',
    index: (settings.index ?? []).join('\n'),
  }
}

function editedInputs({ inputs, stored }) {
  const original = inputsFor(stored)
  return Object.keys(original).filter((name) => inputs[name] !== original[name])
}

/** The settings that the user has edited. */
function editedSettings(view) {
  const edits = editedInputs(view).map((name) => settingsForInput(view, name))
  return Object.assign({}, ...edits)
}

function settingsForInput(view, name) {
  const text = view.inputs[name]
  switch (name) {
    case 'type':
      if (text === 'linearizable') return { consistency: text, resolve: defaultSettings.resolve }
      return { consistency: 'quorum', resolve: text }
    case 'n':
      return { n: Number(text) }
    case 'sloppy':
    case 'backup':
      return { [name]: text === 'true' }
    case 'group':
      return { group: parseDelimiter(text) }
    case 'ttl':
      return { ttl: text.trim() || defaultSettings.ttl }
    case 'keep_changes':
    case 'keep_history':
      return { [name]: text.trim() || null }
    case 'index':
      return indexEdits(view)
    default:
      return { [name]: text.trim() }
  }
}

function parseDelimiter(text) {
  try {
    return decodeURIComponent(keyToURL(parseKey(text)))
  } catch {
    throw new Refusal('The group delimiter must be valid UTF-8.')
  }
}

/** The indexes that the user has added and removed, as the fields of a PATCH. */
function indexEdits({ inputs, stored }) {
  const before = stored.index ?? []
  const after = inputs.index.split('\n').map((line) => line.trim()).filter(Boolean)
  return {
    index: after.filter((index) => !before.includes(index)),
    drop_index: before.filter((index) => !after.includes(index)),
  }
}

async function readSettingsText(bucket) {
  const response = await request(`/v1/buckets/${bucket}`)
  try {
    return await response.text()
  } catch {
    throw new Problem(0, 'the response is incomplete')
  }
}

async function findBucket(name) {
  const { buckets } = await loadBuckets()
  return buckets.find((bucket) => bucket.name === name && bucket.exists)
}

export function settingsPage(bucket) {
  const view = viewState(
    'settings',
    (handover) => loadView({ ...createView(bucket), ...handover }, loadSettings),
  )
  return [
    bucketHeader(bucket, view.stored, 'Settings'),
    view.isLoading && loading(),
    !view.inputs && messageBar(view),
    view.inputs &&
      h('div', { class: 'stack narrow' },
        settingsForm(view, save),
        mayManage(bucket) && resetAndDropCard(view),
      ),
  ]
}

async function loadSettings(view) {
  const [text, bucket] = await Promise.all([readSettingsText(view.bucket), findBucket(view.bucket)])
  view.size = bucket?.size
  setStored(view, text)
}

export function newBucketPage() {
  const view = viewState('new bucket', () => {
    const newView = { ...createView(''), isNew: true }
    setStored(newView, JSON.stringify(defaultSettings))
    return newView
  })
  return [
    titleBar({ crumbs: bucketsCrumb(), title: 'New bucket' }),
    h('div', { class: 'stack narrow' }, settingsForm(view, create)),
  ]
}

function hasKeys(view) {
  return view.size?.keys > 0
}

function settingsForm(view, submit) {
  const { inputs, isNew } = view
  const isLocked = hasKeys(view)
  const lockText = isLocked
    ? 'This bucket has keys, so n, the group delimiter, and whether it is merged or linearizable cannot change. To change them, create a new bucket, stop the writes, and copy the keys with GET /v1/export/OLD and POST /v1/import/NEW (rondo copy).'
    : 'Once the bucket has contained a key, n, the group delimiter, and whether it is merged or linearizable cannot change.'
  const replicaCounts = ['1', '2', '3', '4', '5', '6', '7'].map((n) => [n, n])

  return form(
    view,
    { class: 'card settings', onsubmit: () => submit(view) },
    h('fieldset', { disabled: !mayManage(view.bucket) },
      isNew && field('Name', textInput(view, 'bucket', { required: true, maxlength: 255 })),
      typeChoice(view),
      h('div', { class: 'fields' },
        field(
          'Replicas (n)',
          select(inputs, 'n', replicaCounts, { disabled: isLocked || !isAdmin() }),
          'Of each key, in each region.',
        ),
        field(
          'Group delimiter',
          textInput(inputs, 'group', { disabled: isLocked, placeholder: 'none' }),
          'Such as /, for sorted ranges.',
        ),
      ),
      h('p', { class: 'note' }, lockText),
      levelFields(inputs),
      h('h2', {}, 'Expiry, indexes and backups'),
      h('div', { class: 'fields' },
        field(
          'Default TTL',
          textInput(inputs, 'ttl', { placeholder: 'never' }),
          'Such as 30m or 24h. Applies to later writes.',
        ),
        field(
          'Indexes',
          textArea(inputs, 'index', { rows: 3 }),
          'One on each line, such as email or city,since. Remove a line to drop it.',
        ),
        field(
          'Backups',
          select(inputs, 'backup', [['true', 'include the keys'], ['false', 'exclude the keys']]),
          'Exclude only data that you can rebuild.',
        ),
        field(
          'Keep changes',
          textInput(inputs, 'keep_changes', { placeholder: 'off' }),
          'How long a watch can resume, such as 48h. A preview.',
        ),
        field(
          'Keep history',
          textInput(inputs, 'keep_history', { placeholder: 'off' }),
          'How long changes can be seen and undone, such as 168h.',
        ),
      ),
    ),
    otherSettings(view),
    messageBar(view),
    mayManage(view.bucket)
      ? h('p', { class: 'actions' },
          h('button', { class: 'main', disabled: !isNew && !view.hasUnsavedChanges() },
            isNew ? 'Create' : 'Save',
          ),
        )
      : h('p', { class: 'soft' }, 'Changing the settings needs the manage grant.'),
  )
}

function typeChoice(view) {
  const { inputs } = view
  const storedType = bucketType(view.stored)
  const isMutable = (type) => type === 'siblings' || type === 'lww' // these store keys the same way

  function choose(type) {
    inputs.type = type
    if (type === 'linearizable') {
      Object.assign(inputs, { r: 'quorum', w: 'quorum', dw: 'quorum', sloppy: 'false' })
    }
    redraw()
  }

  function option([type, name]) {
    const isAllowed = !hasKeys(view) || type === storedType ||
      (isMutable(type) && isMutable(storedType))
    const radio = h('input', {
      type: 'radio',
      name: 'type',
      value: type,
      checked: inputs.type === type,
      disabled: !isAllowed,
      onchange: () => choose(type),
    })
    return h('label', { class: 'option' },
      radio,
      h('b', {}, name),
      h('small', { class: 'soft' }, typeDescriptions[type]),
    )
  }
  return h('fieldset', { class: 'options' },
    h('legend', {}, 'Concurrent writes'),
    Object.entries(typeNames).map(option),
  )
}

function levelFields(inputs) {
  const disabled = inputs.type === 'linearizable'
  const numbers = Array.from({ length: Number(inputs.n) }, (_, index) => String(index + 1))

  function level(label, name, ...extra) {
    const levels = new Set([
      ...extra,
      'one',
      'local',
      'quorum',
      'each',
      'all',
      ...numbers,
      inputs[name],
    ])
    return field(
      label,
      select(inputs, name, [...levels].map((value) => [value, value]), { disabled }),
    )
  }
  const sloppyOptions = [['false', 'off'], ['true', 'on']]
  return [
    h('h2', {}, 'Default consistency levels'),
    h('div', { class: 'fields' },
      level('Read (r)', 'r'),
      level('Write (w)', 'w'),
      level('Durable write (dw)', 'dw', '0'),
      field('Sloppy quorum', select(inputs, 'sloppy', sloppyOptions, { disabled })),
    ),
    disabled && h('p', { class: 'note' }, 'A linearizable bucket always uses strict quorums.'),
  ]
}

function otherSettings(view) {
  const others = [...parseFields(view.storedText)].filter(([name]) => !knownSettings.includes(name))
  if (others.length === 0) return null
  return [
    h('h2', {}, 'Other settings'),
    h('p', { class: 'soft' }, 'Saving keeps these unchanged.'),
    h('pre', { class: 'code', tabindex: 0 }, pretty(formatFields(others))),
  ]
}

function create(view) {
  return runChange(view, async () => {
    if (!isBucketName(view.bucket)) {
      throw new Refusal('A bucket name consists of A-Z a-z 0-9 . _ - and is not . or ..')
    }
    if (await precheck(findBucket(view.bucket))) {
      throw new Refusal(`Nothing was changed: bucket ${view.bucket} already exists.`)
    }
    // A PATCH keeps what others have set since the check. It needs at least one field.
    await send('PATCH', `/v1/buckets/${view.bucket}`, { index: [], ...editedSettings(view) })
    finishChange(view, bucketHash(view.bucket), `Created bucket ${view.bucket}.`)
  })
}

/** If the settings have changed meanwhile, shows them with the user's edits, and throws. */
async function checkUnchanged(view) {
  const text = await precheck(readSettingsText(view.bucket))
  if (text === view.storedText) return
  const edits = editedInputs(view).map((name) => [name, view.inputs[name]])
  const { index: added, drop_index: dropped } = indexEdits(view)
  setStored(view, text)
  Object.assign(view.inputs, Object.fromEntries(edits))
  const kept = (view.stored.index ?? []).filter((index) => !dropped.includes(index))
  view.inputs.index = [...new Set([...kept, ...added])].join('\n')
  throw new Refusal(`Nothing was changed: the settings were changed since you opened them, to ${text.trim()}. The form now shows them with your edits.`)
}

/** The seconds in a duration such as 1h30m or 7d. Parts in other units count as 0. */
function parseSeconds(text) {
  const units = { s: 1, m: 60, h: 3600, d: 86_400, w: 604_800 }
  const parts = [...text.matchAll(/([\d.]+)([a-z]+)/g)]
  return parts.reduce((sum, [, number, unit]) => sum + Number(number) * (units[unit] ?? 0), 0)
}

/** The effects of the edits that lose data or break queries. */
function consequences({ inputs, stored }) {
  const original = inputsFor(stored)
  const sentences = []
  if (inputs.type === 'lww' && original.type === 'siblings') {
    sentences.push('Keys with siblings keep only the latest one.')
  }
  if (inputs.ttl && inputs.ttl !== original.ttl) {
    sentences.push(`Values that are written without a TTL from now on expire after ${inputs.ttl}.`)
  }
  if (inputs.backup === 'false' && original.backup === 'true') {
    sentences.push('Later backups cannot restore its keys.')
  }
  if (original.keep_changes && !parseFloat(inputs.keep_changes)) {
    sentences.push('Watches can no longer resume from their saved tokens.')
  }
  const historySeconds = parseSeconds(inputs.keep_history)
  if (historySeconds < parseSeconds(original.keep_history)) {
    const lost = historySeconds > 0 ? `History older than ${inputs.keep_history}` : 'All history'
    sentences.push(`${lost} is permanently deleted.`)
  }
  for (const index of indexEdits({ inputs, stored }).drop_index) {
    sentences.push(`The index ${index} is dropped, and queries by it stop working.`)
  }
  return sentences.join(' ')
}

function save(view) {
  return runChange(view, async () => {
    const detail = consequences(view)
    const question = `Change the settings of ${view.bucket}?`
    if (detail && !(await confirmed({ question, detail, action: 'Change' }))) return
    await checkUnchanged(view)
    await send('PATCH', `/v1/buckets/${view.bucket}`, editedSettings(view))
    finishChange(view, `${bucketHash(view.bucket)}?settings`, 'Saved.')
  })
}

/** The names of the stored settings that differ from the defaults. */
function customSettings({ stored }) {
  return Object.keys(stored).filter((name) => stored[name] !== defaultSettings[name])
}

function resetAndDropCard(view) {
  const custom = customSettings(view)
  const hasImmutable = view.stored.resolve === 'merge' ||
    ['n', 'group', 'consistency'].some((name) => custom.includes(name))
  const isProtected = Boolean(view.stored.table?.deletion_protection)
  const isBlocked = Boolean(view.stored.table) || (hasKeys(view) && hasImmutable)
  const resetText = isBlocked
    ? 'Not possible, because it would change settings that are fixed.'
    : 'Restores the default settings, and keeps all keys.'
  const dropText = isProtected
    ? 'This DynamoDB table has deletion protection. Disable it with UpdateTable first.'
    : 'Permanently deletes all its keys, indexes and settings.'
  const row = (title, text, control) =>
    h('div', { class: 'card-title' },
      h('div', {}, h('h2', {}, title), h('span', { class: 'soft' }, text)),
      control,
    )

  return h('section', { class: 'card stack' },
    row(
      'Reset the settings',
      resetText,
      button('Reset', () => reset(view), {
        disabled: view.isBusy || isBlocked || custom.length === 0,
      }),
    ),
    row(
      'Drop the bucket',
      dropText,
      button('Drop', () => drop(view), { class: 'danger', disabled: view.isBusy || isProtected }),
    ),
  )
}

function reset(view) {
  return runChange(view, async () => {
    const question = `Reset the settings of ${view.bucket}?`
    const historyWarning = view.stored.keep_history ? ' All history is permanently deleted.' : ''
    const detail = `This discards the settings ${list(customSettings(view))}. No key is deleted.${historyWarning}`
    if (!(await confirmed({ question, detail, action: 'Reset' }))) return
    await checkUnchanged(view)
    if (view.stored.keep_history) {
      await send('PUT', `/v1/buckets/${view.bucket}`, { keep_history: '0s' })
    }
    await send('PUT', `/v1/buckets/${view.bucket}`, {})
    finishChange(
      view,
      `${bucketHash(view.bucket)}?settings`,
      'The bucket has the default settings.',
    )
  })
}

function drop(view) {
  return runChange(view, async () => {
    const { bucket, size } = view
    const estimate = size ? ` (about ${plural(size.keys, 'key')})` : ''
    const detail = `This permanently deletes all its keys${estimate}, its indexes and its settings. Only a backup can bring them back.`
    const question = `Drop ${bucket}?`
    if (!(await confirmed({ question, detail, action: 'Drop', mustType: bucket }))) return
    await checkUnchanged(view)
    await send('DELETE', `/v1/buckets/${bucket}?drop=true`)
    finishChange(view, '#/data', `Dropped bucket ${bucket}.`)
  })
}
