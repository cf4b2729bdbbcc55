// Buckets, keys, and a key with all its versions.
//
// Keys are bytes. Here, a key is what stands for it in a path: percent-encoded, as
// encodeURIComponent would write it.

import { request, get, nodeTime } from './api.js'
import { confirmed } from './confirm.js'
import { h, redraw } from './dom.js'
import { bytes, nodeColor, count, latency, plural } from './format.js'
import { parts, pretty } from './json.js'
import { regionOf, unreachableText } from './state.js'

const largest = 256 << 10 // bytes of an answer that is loaded without being asked for

let buckets = null, problem = null
let keys = {} // of one bucket: { bucket, prefix, list, cursor, problem }
let open = {} // one key: { bucket, key, values, context, … }

export function page({ path: [bucket, ...key] }) {
  bucket = bucket ? decode(bucket) : ''
  key = key.join('') ? encode(key.join('/')) : null
  if (!buckets && !problem) loadBuckets(redraw)
  if (bucket && keys.bucket !== bucket) loadKeys(redraw, bucket, '')
  if (key !== null && key !== '' && (open.bucket !== bucket || open.key !== key)) loadKey(redraw,
    bucket, key)
  return h('div', { class: 'browser' },
    h('section', { class: 'card' }, bucket ? keyList(redraw, bucket, key) : bucketList()),
    key ? value(redraw) : h('p', { class: 'soft empty' }, bucket
      ? 'Choose a key, or open one with the field above.'
      : 'Choose a bucket. Buckets are created on first write.'))
}

// --- Names --------------------------------------------------------------------------------------

function decode(text) {
  try {
    return decodeURIComponent(text)
  } catch {
    return text // no text, but bytes
  }
}

/** The same bytes, always written the same way. */
const encode = (text) => text.replace(/%[0-9a-f]{2}|[^%]+|%/gi, (s) => /^%../.test(s)
  ? s.toUpperCase() : encodeURIComponent(s))
  .replace(/(%[0-9A-F]{2})+/g, (s) => {
    try {
      return encodeURIComponent(decodeURIComponent(s))
    } catch {
      return s
    }
  })

/** The form in a path of a key in JSON: text, or {"base64": "…"}. */
const pathOf = (key) => typeof key === 'string' ? encodeURIComponent(key)
  : [...atob(key.base64)].map((c) => '%' + c.charCodeAt().toString(16).padStart(2,
    '0').toUpperCase()).join('')

/** A key on the page: on one line, with a sign in place of what cannot be seen. */
const shown = (key) =>
  decode(key).replace(/[\u0000-\u001f\u007f-\u009f\u200b-\u200f\u2028-\u202e\u2060-\u2069\ufeff]/g,
  '·')

const urlOf = (bucket, key) => `/v1/kv/${encodeURIComponent(bucket)}/${key}`

// --- Buckets and keys ---------------------------------------------------------------------------

async function loadBuckets(redraw) {
  buckets = []
  try {
    const all = await get('/v1/buckets')
    const names = new Set([...Object.keys(all.estimates), ...Object.keys(all.buckets),
      ...all.without_settings])
    buckets = [...names].sort().map(
      (name) => ({ name, size: all.estimates[name], settings: all.buckets[name] }))
  } catch (e) {
    problem = e
  }
  redraw()
}

let limit = 200 // buckets in the list

function bucketList() {
  if (problem) return h('p', { class: 'bad' }, problem.message)
  return [h('h2', {}, 'Buckets'), !buckets.length && h('p', { class: 'soft' },
    'No buckets yet.'),
    h('ul', { class: 'keys' }, buckets.slice(0, limit).map((b) => h('li', { key: b.name },
      h('a', { href: '#/data/' + encodeURIComponent(b.name) },
      h('span', {}, b.name), h('span', { class: 'soft' }, b.size
        ? `${plural(b.size.keys, 'key')}, ${bytes(b.size.bytes)}` : 'no keys'))))),
    buckets.length > limit && h('p', { class: 'soft' },
      `and ${count(buckets.length - limit)} more: open one with the field above.`)]
}

async function loadKeys(redraw, bucket, prefix, cursor) {
  const mine = keys = { bucket, prefix, list: cursor ? keys.list : [], cursor: null, busy: true }
  const query = new URLSearchParams({ limit: 200 })
  if (prefix) query.set('prefix', prefix)
  if (cursor) query.set('cursor', cursor)
  try {
    const answer = await get(`/v1/kv/${encodeURIComponent(bucket)}?${query}`)
    mine.list = [...mine.list, ...answer.keys.map(pathOf)].slice(-2000)
    mine.cursor = answer.cursor
  } catch (e) {
    mine.problem = e
  }
  mine.busy = false
  redraw()
}

/** The settings of a bucket as n=3 r=quorum, without those that are off. */
const settingsText = (settings) => settings ? Object.entries(settings).flatMap(([name, value]) =>
  !value || value === '0s' ? [] : [value].flat().map((v) => `${name}=${v}`)).join(' ')
  : 'Default settings.'

function keyList(redraw, bucket, key) {
  const settings = buckets?.find((b) => b.name === bucket)
  return [h('a', { class: 'back', href: '#/data' }, '← Buckets'),
    h('h2', {}, bucket, settings?.size && h('span', { class: 'soft' },
      ` ${plural(settings.size.keys, 'key')}, ${bytes(settings.size.bytes)}`)),
    settings && h('p', { class: 'soft' }, settingsText(settings.settings)),
    h('input', {
      type: 'search', placeholder: 'Filter by prefix', 'aria-label': 'Filter by prefix',
      value: keys.prefix,
      oninput: (e) => loadKeys(redraw, bucket, e.target.value),
    }),
    keys.problem && h('p', { class: 'bad' }, keys.problem.message),
    !keys.busy && !keys.problem && !keys.list.length && h('p', { class: 'soft' },
      keys.cursor ? 'No keys found so far.' : 'No keys found.'),
    h('ul', { class: 'keys' }, keys.list.map((k) => h('li', { key: k }, h('a', {
      href: `#/data/${encodeURIComponent(bucket)}/${k}`, 'aria-current': k === key ? 'true' : null,
    }, h('bdi', {}, shown(k)))))),
    keys.cursor && h('button',
      { onclick: () => loadKeys(redraw, bucket, keys.prefix, keys.cursor) }, 'More keys')]
}

// --- A key --------------------------------------------------------------------------------------

async function loadKey(redraw, bucket, key, anyway = false) {
  const mine = open = { bucket, key, busy: true, values: [], draft: null }
  const url = urlOf(bucket, key)
  try {
    if (/^(\.|%2E){1,2}$/i.test(key)) throw new Error(
      'Browsers cannot request this key, because they treat it as a relative path. Use rondo get.')
    const head = await request(url, { method: 'HEAD' })
    mine.size = +head.headers.get('Content-Length')
    mine.siblings = +head.headers.get('Rondo-Siblings')
    mine.context = head.headers.get('Rondo-Context')
    if (mine.size <= largest || anyway) {
      const answer = await request(url), text = await answer.text(), document = parts(text)
      mine.context = JSON.parse(document.get('context'))
      mine.values = parts(document.get('values')).map(version)
      mine.loaded = true
      if (mine.size <= largest) mine.where = await get(
        `/v1/explain/${encodeURIComponent(bucket)}/${key}`).catch((e) => ({ problem: e }))
    }
  } catch (e) {
    // an answer to HEAD has no text that says why
    mine.problem = e.status ? await get(url).then(() => e, (why) => why) : e
    if (mine.problem.status === 404) {
      const gone = mine.problem.document
      mine.problem = null
      mine.missing = gone?.reason === 'deleted' ? 'This key was deleted, or has expired.'
        : 'This key does not exist.'
      mine.context = gone?.context
    }
  }
  mine.busy = false
  redraw()
}

/** Whether values of a content type come embedded as JSON. Mirrors api.IsJSON. */
const isJSON = (type) => /^\s*(application\/json|[^;]*\+json)\s*(;|$)/i.test(type)

/** A version as it was written: its bytes, or their text. */
function version(text) {
  const v = parts(text), read = (name) => v.has(name) ? JSON.parse(v.get(name)) : undefined
  const type = read('content_type'), json = isJSON(type)
  const out = { type, modified: read('modified'), expires: read('expires'),
    version: read('version') }
  if (v.has('base64')) out.data = Uint8Array.from(atob(read('base64')), (c) => c.charCodeAt())
  else out.text = json ? v.get('value') : read('value')
  out.json = json && out.text !== undefined
  return out
}

const maxTTL = 87600 * 3600 // seconds; mirrors quorum.MaxTTL

/**
 * The query with which a write keeps the expiry of the versions that it stems from: the latest of
 * them. Without it, the value would get the bucket's TTL, which is right only for a new key.
 */
function keepExpiry(versions) {
  if (!versions.length) return ''
  if (versions.some((v) => !v.expires)) return '?ttl=0'
  const expires = Math.max(...versions.map((v) => Date.parse(v.expires)))
  const left = Math.floor((expires - nodeTime()) / 1000)
  return `?ttl=${Math.min(Math.max(left, 1), maxTTL)}s`
}

function value(redraw) {
  const { bucket, key, values } = open
  if (open.busy && !open.loaded) return h('section', { class: 'card', 'aria-busy': 'true' },
    h('h2', { class: 'key' }, h('bdi', {}, shown(key))))
  const again = () => loadKey(redraw, bucket, key)
  const change = async (method, query = '', body, type) => {
    const headers = { 'Rondo-Context': open.context || 'none' } // only what this page has shown
    if (type) headers['Content-Type'] = type
    try {
      await request(urlOf(bucket, key) + query, { method, headers, body })
      again()
    } catch (e) {
      const sure = e.document?.outcome === 'not_applied' || (e.status >= 400 && e.status < 500)
      open.failed = e.message + (sure ? '' : '. The write may still have been applied.')
      redraw()
    }
  }
  const write = (body, type, from) => change('PUT', keepExpiry(from), body, type)
  const remove = async () => {
    if (await confirmed({ question: `Delete ${shown(key)}?`, detail: values.length > 1
      ? `All ${values.length} siblings shown here are deleted.` : 'Concurrent writes by other clients are kept.',
      action: 'Delete' })) change('DELETE')
  }
  const only = values.length === 1 ? values[0] : null
  const editable = open.missing || (open.loaded && values.every((v) => v.text !== undefined))
  const draft = open.draft ?? (only?.text === undefined ? '' : only.json ? pretty(only.text)
    : only.text)
  // The field starts empty for siblings, so saving it as it is would erase all of them.
  const edited = open.draft !== null && (values.length < 2 || open.draft.trim() !== '')
  const types = [...new Set(values.map((v) => v.type))]
  const type = types.length === 1 && types[0] !== 'application/json' ? types[0] : undefined
  return h('section', { class: 'card value', key: bucket + '/' + key },
    h('h2', { class: 'key' }, h('bdi', {}, shown(key))),
    open.problem && h('p', { class: 'bad', role: 'alert' }, open.problem.message),
    open.missing && h('p', {}, open.missing),
    !open.loaded && !open.missing && !open.problem
      && h('p', {}, `${bytes(open.size)}, not loaded. `,
      h('button', { onclick: () => loadKey(redraw, bucket, key, true) }, 'Load it')),
    values.length > 1
      && h('p', {},
      h('b', { class: 'warn' }, `${values.length} siblings from concurrent writes.`),
      ' No write was lost. Keep one sibling, or save a merged value.'),
    h('div', { class: 'versions' }, values.map((v) => h('article', { key: v.version },
      v.text === undefined ? h('p', {}, `${bytes(v.data.length)} of ${v.type}`)
        : h('pre', { dir: 'auto' }, excerpt(v)),
      h('p', { class: 'soft' }, v.modified && new Date(v.modified).toLocaleString('en-GB'),
        v.expires && `, until ${new Date(v.expires).toLocaleString('en-GB')}`),
      values.length > 1 && h('button', { onclick: () => write(v.data ?? v.text, v.type, [v]) },
        'Keep this one'),
      v.text === undefined && h('button', { onclick: () => download(v, key) }, 'Download')))),
    editable && !open.problem && [
      h('textarea', {
        'aria-label': 'New value', value: draft, spellcheck: 'false',
        rows: Math.min(16, draft.split('\n').length + 1),
        placeholder: values.length > 1 ? 'Merged value' : 'JSON or text',
        oninput: (e) => {
          open.draft = e.target.value
          redraw()
        },
      }),
      h('p', { class: 'actions' },
        h('button', {
          class: 'main', disabled: !edited, onclick: () => write(open.draft, type, values),
        }, 'Save'),
        !open.missing && h('button', { onclick: remove }, 'Delete'),
        h('span', { class: 'soft' }, open.missing ? ''
          : 'replaces only the versions shown here; concurrent writes are kept'))],
    open.failed && h('p', { class: 'bad', role: 'alert' }, open.failed),
    open.where && replicas(open.where))
}

/** The beginning of a text: a browser would be slow with all of a large one. */
function excerpt(v) {
  const most = 20_000, text = v.json ? pretty(v.text.slice(0, 4 * most)) : v.text
  return text.length > most ? text.slice(0, most) +
    `\n… ${count(text.length - most)} more characters` : text
}

function download(v, key) {
  const link = document.createElement('a')
  link.href = URL.createObjectURL(new Blob([v.data], { type: 'application/octet-stream' }))
  link.download = decode(key).split('/').at(-1) || 'value'
  link.click()
  setTimeout(() => URL.revokeObjectURL(link.href), 10_000)
}

/** Where the key is, and whether its replicas agree. */
function replicas(where) {
  if (where.problem) return null // the value is worth showing without it
  const all = (where.replicas ?? []).filter((r) => r.role === 'owner' || r.found),
    answered = all.filter((r) => r.ok && r.role === 'owner')
  const same = new Set(answered.map((r) => r.digest)).size < 2
  return [h('h2', {}, 'Replicas'),
    h('ul', { class: 'replicas' }, all.map((r) => h('li', { key: r.node },
      h('span', { class: 'dot', style: { '--c': nodeColor(r.node) } }), h('b', {}, r.node),
      regionOf(r.node) && h('span', { class: 'soft' }, 'in ' + regionOf(r.node)),
      h('span', { class: r.ok ? 'soft' : 'bad', title: r.error }, !r.ok ? unreachableText(r.node)
        : !r.found ? 'not found'
        : r.role !== 'owner' ? 'fallback replica' : r.values.length ? plural(r.values.length,
          'version') : r.tombstones ? 'tombstone' : 'found'),
      h('span', { class: 'soft number' }, r.ok ? latency(r.ms) : '')))),
    h('p', { class: 'soft' },
      (same ? answered.length > 1 ? `All ${answered.length} replicas that responded agree.` : ''
      : 'The replicas differ; read repair will reconcile them.') + ` Partition ${where.partition}.`)]
}

export const apiPath = ({ path }) => path[0] ? '/v1/kv/' + path.join('/') : '/v1/buckets'
