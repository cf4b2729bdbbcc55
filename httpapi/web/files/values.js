// Reads and writes one key, and decodes its values.
//
// An entry is the state of a key: { versions, context, etag, wasDeleted }. A key without a value
// has no versions. Values are always requested as previews, which bounds the transfer and delivers
// their exact bytes.

import { readJSON, request } from './api.js'
import { keyTarget } from './keys.js'

/** The preview size that returns every value completely. */
export const wholeValues = 2 ** 31 - 1

export const missingEntry = { versions: [], context: 'none', etag: null, wasDeleted: false }

/**
 * Reads an entry with at most previewBytes of each value. level is the read's consistency level,
 * and atLeast the context of a write that it must include. Both are optional.
 */
export async function readEntry(bucket, key, { previewBytes, level = '', atLeast = '' }) {
  const query = `preview=${previewBytes}${level ? `&r=${encodeURIComponent(level)}` : ''}`
  const headers = atLeast ? { 'Rondo-Context': atLeast } : {}
  try {
    const response = await request(`/v1/kv/${keyTarget(bucket, key, query)}`, { headers })
    const { values, context } = await readJSON(response)
    return { versions: values.map(decodeVersion), context, etag: response.headers.get('ETag') }
  } catch (problem) {
    if (problem.document?.code !== 'key_not_found') throw problem
    const { context, reason } = problem.document
    return { ...missingEntry, context, wasDeleted: reason === 'deleted' }
  }
}

/** Whether two entries of a key have the same versions. Proxies may turn ETags into weak ones. */
export function isSameEntry(a, b) {
  return a.etag?.replace('W/', '') === b.etag?.replace('W/', '')
}

/** The headers of a write that replaces the versions of an entry, and no others. */
export function replacing(entry, settings) {
  if (settings.consistency !== 'linearizable') return { 'Rondo-Context': entry.context }
  if (entry.versions.length === 0) return { 'If-None-Match': '*' }
  return { 'If-Match': `"${entry.context}"` }
}

/** Decodes a value of a response with previews. text is null unless the value is text. */
export function decodeVersion(value) {
  const data = fromBase64(value.preview)
  const isComplete = data.length === value.size
  const text = hasOtherCharset(value.content_type) ? null : decodeText(data, isComplete)
  return {
    id: value.version,
    contentType: value.content_type,
    size: value.size,
    modified: Date.parse(value.modified),
    expires: value.expires ? Date.parse(value.expires) : Infinity,
    data,
    isComplete,
    text,
    isJSON: text !== null && isJSONType(value.content_type),
  }
}

/** Mirrors api.IsJSON. */
export function isJSONType(contentType) {
  return /^\s*(application\/json|[^;]*\+json)\s*(;|$)/i.test(contentType)
}

function hasOtherCharset(contentType) {
  const charset = /charset="?([\w-]+)/i.exec(contentType)?.[1]
  return charset !== undefined && !/^(utf-?8|(us-)?ascii)$/i.test(charset)
}

/** Returns null for invalid UTF-8 or control characters. A preview may end within a character. */
function decodeText(data, isComplete) {
  const decoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })
  try {
    const text = decoder.decode(data, { stream: !isComplete })
    return /[\x00-\x08\x0b\x0c\x0e-\x1f]/.test(text) ? null : text
  } catch {
    return null
  }
}

/** Throws if the text is not base64. */
export function fromBase64(text) {
  const byteString = atob(text)
  const data = new Uint8Array(byteString.length)
  for (let index = 0; index < data.length; index++) data[index] = byteString.charCodeAt(index)
  return data
}

export function toBase64(data) {
  return btoa(Array.from(data, (byte) => String.fromCharCode(byte)).join(''))
}

/** 00 ff 1b */
export function toHex(data) {
  return Array.from(data, (byte) => byte.toString(16).padStart(2, '0')).join(' ')
}

/** Like toHex, with 16 bytes on each line. */
export function toHexLines(data) {
  return toHex(data).replace(/(.{47}) /g, '$1\n')
}
