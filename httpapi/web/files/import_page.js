// The form that imports files into a bucket. The browser streams them from disk, and the node parses
// them, so a file may be of any size, and numbers keep their digits.

import { Problem, readJSON, request } from './api.js'
import { bucketsCrumb } from './buckets.js'
import { h } from './dom.js'
import { count, plural, sentence } from './format.js'
import { checkbox, field, form, messageBar, runChange, select, textInput } from './forms.js'
import { bucketHash } from './keys.js'
import { viewState } from './router.js'
import { table, titleBar } from './widgets.js'

const formats = [
  ['', 'By file name'],
  ['jsonl', 'JSON Lines'],
  ['json', 'JSON array'],
  ['csv', 'CSV'],
  ['tsv', 'TSV'],
  ['dynamodb', 'DynamoDB export'],
]

const duplicateRules = [['', 'Fail'], ['first', 'Keep the first'], ['last', 'Keep the last']]

export function importPage(bucket) {
  const view = viewState(`import into ${bucket}`, () => ({
    bucket,
    files: [],
    failures: [],
    // These are named like the parameters of the request.
    inputs: {
      format: '',
      duplicates: '',
      key_field: '',
      number_field: '',
      json_field: '',
      dry_run: false,
    },
  }))
  return [
    titleBar({
      crumbs: [...bucketsCrumb(), [bucket, bucketHash(bucket)]],
      title: 'Import',
      subtitle: 'Each record replaces the value of its key.',
    }),
    h('div', { class: 'stack narrow' },
      importForm(view),
      view.isBusy && h('p', { class: 'soft wait' }, 'Sending the files. Keep this tab open …'),
      messageBar(view),
      view.failures.length > 0 && failureTable(view.failures),
    ),
  ]
}

function importForm(view) {
  const { inputs } = view
  function onchange(event) {
    view.files = [...event.target.files]
  }
  return form(view, { class: 'card', onsubmit: () => runChange(view, () => upload(view)) },
    field(
      'Files',
      h('input', { type: 'file', multiple: true, required: true, onchange }),
      'Plain, or compressed with gzip or zstd.',
    ),
    h('div', { class: 'fields' },
      field('Format', select(inputs, 'format', formats)),
      field('Duplicate keys', select(inputs, 'duplicates', duplicateRules)),
    ),
    field(
      'Key fields',
      textInput(inputs, 'key_field', { placeholder: 'tenant, user.id' }),
      'Separated by commas. Leave it empty for an export of Rondo or DynamoDB.',
    ),
    h('div', { class: 'fields' },
      field('Number columns', textInput(inputs, 'number_field'), 'For CSV and TSV.'),
      field('JSON columns', textInput(inputs, 'json_field'), 'Other cells are strings.'),
    ),
    checkbox(inputs, 'dry_run', 'Dry run: check the files, and write nothing'),
    h('div', { class: 'actions' },
      h('button', { class: 'main' }, inputs.dry_run ? 'Check' : 'Import'),
    ),
  )
}

function formatQuery(inputs) {
  const pairs = Object.entries(inputs).flatMap(([name, text]) =>
    String(text || '').split(',').map((part) => [name, part.trim()]),
  )
  return pairs.filter(([, value]) => value).map(([name, value]) =>
    `${name}=${encodeURIComponent(value)}`,
  ).join('&')
}

async function upload(view) {
  view.failures = []
  const body = new FormData()
  for (const file of view.files) body.append('file', file)
  const path = `/v1/import/${view.bucket}?${formatQuery(view.inputs)}`
  try {
    const result = await readJSON(await request(path, { method: 'POST', body, hasTimeout: false }))
    view.message = { tone: 'good', text: describeResult(result) }
  } catch (error) {
    if (!(error instanceof Problem)) throw error
    if (error.status === 0) {
      error.message += ', or a file has changed since you chose it' // browsers refuse to send it
    }
    if (!error.document.import) throw error
    view.failures = error.document.import.failures ?? []
    view.message = { tone: 'bad', text: sentence(error.message) }
  }
}

function describeResult({ imported, expired, duplicates, dry_run: isDryRun }) {
  return [
    `${isDryRun ? 'Would import' : 'Imported'} ${plural(imported, 'key')}.`,
    duplicates && `Duplicates left out: ${count(duplicates)}.`,
    expired && `Expired records left out: ${count(expired)}.`,
  ].filter(Boolean).join(' ')
}

const columns = [{ title: 'File' }, { title: 'Line', class: 'number' }, { title: 'Cause' }]

function failureTable(failures) {
  const rows = failures.map(({ file, line, error }) =>
    h('tr', {}, h('td', {}, file), h('td', { class: 'number' }, count(line)), h('td', {}, error)),
  )
  return h('div', { class: 'card import-failures' }, table('The first failed records', columns, rows))
}
