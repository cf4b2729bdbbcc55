// The value editor. A draft is a value that has not been saved:
//
//   text, format   what is in the text area; format is 'text' or 'base64'
//   file           { name, data } in place of the text, or null
//   layout         how the text differs from the stored form: 'same', 'indented' or 'crlf'
//   contentType
//   ttlMode        'keep', 'default' (the bucket's TTL), 'never' or 'custom'
//   expires        for 'keep': a time in milliseconds, Infinity, or null if there is none to keep
//   ttl            for 'custom': a duration such as 24h

import { nodeTime } from './api.js'
import { h, redraw } from './dom.js'
import { bytes, dateTime } from './format.js'
import { button, field, Refusal, select, textArea, textInput } from './forms.js'
import { compact, pretty } from './json.js'
import { fromBase64, isJSONType, toBase64 } from './values.js'

// Browsers are slow with a larger text area.
const maxEditableBytes = 1 << 20
const maxTTLSeconds = 87_600 * 3600 // mirrors request.MaxTTL

/** An empty draft that replaces these versions, and keeps the latest of their expiry times. */
export function emptyDraft(versions) {
  const draft = {
    text: '',
    format: 'text',
    file: null,
    layout: 'same',
    contentType: versions[0]?.contentType ?? 'application/json',
    ttlMode: versions.length > 0 ? 'keep' : 'default',
    ttl: '',
    expires: null,
  }
  keepExpiryOf(draft, versions)
  return draft
}

export function keepExpiryOf(draft, versions) {
  if (versions.length > 0) draft.expires = Math.max(...versions.map((version) => version.expires))
}

/** Puts a complete version into a draft. Saving it unchanged stores an equivalent value. */
export function copyIntoDraft(draft, version) {
  if (!version.isComplete) throw new Error('a preview must never be edited')
  Object.assign(draft, { text: '', format: 'text', file: null, layout: 'same' })
  draft.contentType = version.contentType

  const { text, data } = version
  if (data.length > maxEditableBytes) {
    draft.file = { name: 'The stored value', data }
  } else if (version.isJSON && !/[\r\n]/.test(text.trim())) {
    draft.text = pretty(text)
    draft.layout = 'indented'
  } else if (text !== null && !text.includes('\r')) {
    draft.text = text
  } else if (text !== null && !/[\r\n]/.test(text.replaceAll('\r\n', ''))) {
    draft.text = text.replaceAll('\r\n', '\n') // a text area has no carriage returns
    draft.layout = 'crlf'
  } else {
    draft.text = toBase64(data)
    draft.format = 'base64'
  }
}

/** Whether a draft differs from a copy that was made earlier. */
export function isEdited(draft, original) {
  const names = ['text', 'format', 'file', 'contentType', 'ttlMode', 'ttl']
  return names.some((name) => draft[name] !== original[name])
}

/** The body, Content-Type and query of the PUT of a draft. Throws a Refusal if it is invalid. */
export function encodeDraft(draft) {
  if (!/^[ -~]+$/.test(draft.contentType)) {
    throw new Refusal('Enter a content type, such as application/json or text/plain.')
  }
  return { body: draftBytes(draft), contentType: draft.contentType, query: ttlQuery(draft) }
}

function draftBytes(draft) {
  if (draft.file) return draft.file.data
  if (draft.format === 'base64') {
    try {
      return fromBase64(draft.text)
    } catch {
      throw new Refusal('The value is not valid base64.')
    }
  }

  let { text } = draft
  if (isJSONType(draft.contentType)) {
    checkJSON(text)
    if (draft.layout === 'indented') text = compact(text)
  }
  if (draft.layout === 'crlf') text = text.replaceAll('\n', '\r\n')
  return new TextEncoder().encode(text)
}

function checkJSON(text) {
  try {
    JSON.parse(text)
  } catch (error) {
    throw new Refusal(`The value is not valid JSON (${error.message}). Correct it, or change the content type to text/plain.`)
  }
}

function ttlQuery(draft) {
  if (draft.ttlMode === 'default') return ''
  if (draft.ttlMode === 'never') return 'ttl=0'
  if (draft.ttlMode === 'custom') return `ttl=${encodeURIComponent(draft.ttl.trim())}`
  return keepExpiryQuery(draft.expires)
}

/** The query of a PUT that keeps an expiry time. Without it, the value gets the bucket's TTL. */
export function keepExpiryQuery(expires) {
  if (expires === Infinity) return 'ttl=0'
  const secondsLeft = Math.floor((expires - nodeTime()) / 1000)
  if (secondsLeft < 1) {
    throw new Refusal('The expiry time of this value has passed. Choose a new TTL to save it.')
  }
  return `ttl=${Math.min(secondsLeft, maxTTLSeconds)}s`
}

/** The controls that edit a draft. */
export function draftFields(draft, label, settings) {
  const commonTypes = ['application/json', 'text/plain; charset=utf-8', 'application/octet-stream']
  const formats = [['text', 'Text'], ['base64', 'Base64']]
  return [
    draft.file ? fileSummary(draft) : valueField(draft, label),
    h('div', { class: 'fields' },
      field(
        'Content type',
        textInput(draft, 'contentType', { list: 'content-types', required: true }),
      ),
      !draft.file && field('Entered as', select(draft, 'format', formats)),
      field('Expiry', select(draft, 'ttlMode', ttlOptions(draft, settings))),
      draft.ttlMode === 'custom' &&
        field('TTL', textInput(draft, 'ttl', { placeholder: '30m, 24h or 7d', required: true })),
    ),
    h('datalist', { id: 'content-types' }, commonTypes.map((value) => h('option', { value }))),
    field(
      'Or take the value from a file',
      h('input', { type: 'file', onchange: (event) => loadFile(draft, event.target) }),
    ),
  ]
}

function valueField(draft, label) {
  const rows = Math.min(22, Math.max(6, draft.text.split('\n').length + 1))
  const hints = {
    indented: 'Indented for editing, and saved without the white space.',
    crlf: 'Line breaks are saved as CRLF, as in the stored value.',
  }
  return field(label, textArea(draft, 'text', { rows }), hints[draft.layout])
}

function fileSummary(draft) {
  function removeFile() {
    draft.file = null
  }
  const { name, data } = draft.file
  return h('p', { class: 'actions file' },
    h('bdi', {}, `${name}, ${bytes(data.length)}`),
    button('Type a value instead', removeFile),
  )
}

async function loadFile(draft, input) {
  const [file] = input.files
  if (!file) return
  draft.file = { name: file.name, data: new Uint8Array(await file.arrayBuffer()) }
  draft.contentType = file.type || 'application/octet-stream'
  input.value = '' // so that the same file can be chosen again
  redraw()
}

function ttlOptions({ expires }, settings) {
  const options = []
  if (expires !== null) {
    options.push(['keep', `Keep: ${expires === Infinity ? 'never' : dateTime(expires)}`])
  }
  options.push(['default', `Bucket default: ${settings.ttl === '0s' ? 'never' : settings.ttl}`])
  options.push(['never', 'Never'], ['custom', 'After …'])
  return options
}
