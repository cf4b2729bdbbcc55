// Keys are arbitrary bytes. The console holds them as byte strings, in which each character is one
// byte, and converts them for addresses and for people.

const encoder = new TextEncoder()
const strictDecoder = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true })

// The two, three or four bytes of a character in UTF-8, or else any single byte.
const utf8Character =
  /[\xc0-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf7][\x80-\xbf]{3}|[^]/g

// Characters that are invisible, or that change how the text around them is displayed.
const invisible = /[\p{C}\p{Zl}\p{Zp}]/u

/** The UTF-8 encoding of a text. */
export function keyFromText(text) {
  return Array.from(encoder.encode(text), (byte) => String.fromCharCode(byte)).join('')
}

/** The inverse of keyFromText. */
export function keyToText(key) {
  return new TextDecoder().decode(Uint8Array.from([...key], (char) => char.charCodeAt(0)))
}

/** A key from a response, where it is either text or {"base64": "…"}. */
export function keyFromJSON(key) {
  return typeof key === 'string' ? keyFromText(key) : atob(key.base64)
}

/** Percent-encodes a key for a path or a query. */
export function keyToURL(key) {
  return key.replace(/[^A-Za-z0-9._~-]/g, (byte) => `%${hex(byte)}`)
}

/**
 * The end of an API address for a key, from the bucket to the optional query. A key that a browser
 * or a proxy might normalize is sent in the query instead of the path.
 */
export function keyTarget(bucket, key, query) {
  const isPlain = key.split('/').every(isPlainSegment)
  if (isPlain) return `${bucket}/${keyToURL(key)}${query ? `?${query}` : ''}`
  return `${bucket}/?key=${keyToURL(key)}${query ? `&${query}` : ''}`
}

function isPlainSegment(segment) {
  return /^[\w.~:@=,-]+$/.test(segment) && segment !== '.' && segment !== '..'
}

export function keyFromURL(encoded) {
  return keyFromText(encoded).replace(/%([0-9a-f]{2})/gi, (_, digits) => byteFromHex(digits))
}

/**
 * A key as people see and type it. Bytes that are not visible text are written as \xFF, and a
 * backslash as \\, so parseKey restores exactly the same key.
 */
export function formatKey(key) {
  return key.replace(utf8Character, formatCharacter).replace(/^ | $/g, '\\x20')
}

function formatCharacter(bytes) {
  if (bytes === '\\') return '\\\\'
  try {
    const codes = Array.from(bytes, (byte) => byte.charCodeAt(0))
    const character = strictDecoder.decode(new Uint8Array(codes))
    if (!invisible.test(character)) return character
  } catch {
    // Invalid UTF-8 is escaped as well.
  }
  return Array.from(bytes, (byte) => `\\x${hex(byte)}`).join('')
}

/** The inverse of formatKey. A backslash that starts no escape stands for itself. */
export function parseKey(typed) {
  const unescape = (_, digits) => (digits ? byteFromHex(digits) : '\\')
  return keyFromText(typed).replace(/\\x([0-9a-fA-F]{2})|\\\\/g, unescape)
}

function hex(byte) {
  return byte.charCodeAt(0).toString(16).padStart(2, '0').toUpperCase()
}

function byteFromHex(digits) {
  return String.fromCharCode(parseInt(digits, 16))
}

/** Whether a name is safe in a path. The node checks the remaining rules. */
export function isBucketName(name) {
  return /^[A-Za-z0-9._~-]+$/.test(name) && name !== '.' && name !== '..'
}

/** The console's address of a bucket. */
export function bucketHash(bucket) {
  return `#/data/${encodeURIComponent(bucket)}`
}

/** The console's address of a key. */
export function keyHash(bucket, key) {
  return `${bucketHash(bucket)}/${keyToURL(key)}`
}
