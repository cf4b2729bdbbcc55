// The keys of a bucket, with a preview of each value. The address holds the query and the cursor,
// under the names that the API uses.

import { get, nodeTime } from './api.js'
import { bucketHeader } from './buckets.js'
import { h } from './dom.js'
import { bytes, dateTime, duration, list, plural } from './format.js'
import { field, form, loadView, messageBar, Refusal, select, textInput } from './forms.js'
import {
  bucketHash,
  formatKey,
  keyFromJSON,
  keyFromText,
  keyFromURL,
  keyHash,
  keyToText,
  keyToURL,
  parseKey,
} from './keys.js'
import { levelField, withLevel } from './levels.js'
import { navigate, viewState } from './router.js'
import { mayRead, readablePrefixes, writablePrefixes } from './session.js'
import { decodeVersion, toHex } from './values.js'
import { loading, table } from './widgets.js'

const pageSize = 50
const previewBytes = 160

// A response may have fewer keys than requested, or none, and still have a cursor.
const maxRequestsPerPage = 10

// Cursors lead only forward, so the way back is remembered: from an address to the one before it.
const previousPages = new Map()

let lastVisited = { bucket: null, hash: null, prefix: '' }

/** The address and the prefix of the table from which the user came to a key of this bucket. */
export function lastListing(bucket) {
  return lastVisited.bucket === bucket ? lastVisited : { hash: bucketHash(bucket), prefix: '' }
}

/** Parses the query of an address. All values are byte strings, and is has one for each field. */
function parseSearch(bucket, query) {
  const selection = { by: '', is: [], prefix: '', from: '', to: '', where: '', fields: '' }
  const search = { ...selection, reverse: '', r: '', cursor: '' }
  for (const parameter of query.split('&')) {
    const [name, value = ''] = parameter.split('=')
    if (name === 'is') search.is.push(keyFromURL(value))
    else if (Object.hasOwn(search, name)) search[name] = keyFromURL(value)
  }
  search.prefix ||= readablePrefixes(bucket)[0] // empty for users who may read everything
  return search
}

function formatSearch(search) {
  const pairs = Object.entries(search).flatMap(([name, values]) =>
    [values].flat().map((value) => [name, value]),
  )
  return pairs.filter(([, value]) => value).map(([name, value]) =>
    `${name}=${keyToURL(value)}`,
  ).join('&')
}

function searchHash(bucket, search) {
  const query = formatSearch(search)
  return query ? `${bucketHash(bucket)}?${query}` : bucketHash(bucket)
}

/** The API path of the listing that an address shows. */
export function listingPath(bucket, query) {
  return `/v1/kv/${bucket}?${formatSearch({ ...parseSearch(bucket, query), values: 'true' })}`
}

export function keyTablePage(bucket, query) {
  const view = viewState(`keys of ${bucket}`, (handover) => createView(bucket, query, handover))
  const actions = writablePrefixes(bucket).length > 0 && [
    h('a', { class: 'button', href: `${bucketHash(bucket)}?import` }, 'Import'),
    h('a', { class: 'button main', href: `${bucketHash(bucket)}?new` }, 'New key'),
  ]
  return [
    bucketHeader(bucket, view.settings, 'Keys', actions),
    view.settings && searchForm(view),
    messageBar(view),
    view.isLoading && loading(),
    view.rows && results(view),
  ]
}

// Kept while the next page loads, so that the form does not flicker and lose the focus.
let lastSettings = { bucket: null, settings: null }

function createView(bucket, query, handover) {
  const search = parseSearch(bucket, query)
  lastVisited = { bucket, hash: searchHash(bucket, search), prefix: search.prefix }
  const inputs = {
    by: search.by,
    is: search.is.map(formatKey),
    prefix: formatKey(search.prefix),
    from: formatKey(search.from),
    to: formatKey(search.to),
    where: keyToText(search.where),
    fields: keyToText(search.fields),
    reverse: search.reverse,
    r: search.r,
  }
  const settings = lastSettings.bucket === bucket ? lastSettings.settings : null
  return loadView({ bucket, search, inputs, settings, ...handover }, loadPage)
}

async function loadPage(view) {
  const { bucket, search } = view
  view.settings = await get(`/v1/buckets/${bucket}`)
  lastSettings = { bucket, settings: view.settings }
  if (!mayRead(bucket, search.prefix)) {
    const prefixes = readablePrefixes(bucket).map(formatKey).join(' or ')
    throw new Refusal(`You may read only the keys that begin with ${prefixes}.`)
  }

  const rows = []
  let { cursor } = search
  let examined = 0
  for (let requests = 0; requests < maxRequestsPerPage; requests++) {
    const query = formatSearch({
      ...search,
      cursor,
      values: 'true',
      preview: String(previewBytes),
      limit: String(pageSize - rows.length),
    })
    const page = await get(`/v1/kv/${bucket}?${query}`)
    for (const entry of page.keys) rows.push({
      key: keyFromJSON(entry.key),
      versions: entry.values.map(decodeVersion),
    })
    cursor = page.cursor
    examined += page.examined ?? 0
    if (!cursor || rows.length === pageSize) break
  }
  view.rows = rows
  view.nextCursor = cursor
  view.examined = examined
}

/** Whether a prefix selects one key group, whose keys are sorted. */
function isWithinGroup(settings, prefix) {
  return Boolean(settings.group) && prefix.includes(keyFromText(settings.group))
}

/**
 * What the inputs mean. An index query has values for its first fields, and a range for the next
 * one. Inputs that do not apply are hidden or disabled, and are not sent.
 */
function interpretInputs({ inputs, settings }) {
  if (!inputs.by) {
    const isSorted = isWithinGroup(settings, parseKey(inputs.prefix))
    return { fields: [], equalCount: 0, hasRange: isSorted, isSorted }
  }
  const fields = inputs.by.split(',')
  let equalCount = 0
  while (equalCount < fields.length && inputs.is[equalCount]) equalCount++
  return { fields, equalCount, hasRange: equalCount < fields.length, isSorted: true }
}

function submitSearch(view) {
  const { inputs } = view
  const { equalCount, hasRange, isSorted } = interpretInputs(view)
  const search = {
    by: inputs.by,
    is: inputs.is.slice(0, equalCount).map(parseKey),
    prefix: parseKey(inputs.prefix),
    from: hasRange ? parseKey(inputs.from) : '',
    to: hasRange ? parseKey(inputs.to) : '',
    where: keyFromText(inputs.where.trim()),
    fields: keyFromText(inputs.fields.trim()),
    reverse: isSorted ? inputs.reverse : '',
    r: inputs.r,
  }
  navigate(searchHash(view.bucket, search))
}

function searchForm(view) {
  const { bucket, inputs, settings } = view
  const { fields, equalCount, hasRange, isSorted } = interpretInputs(view)
  const indexes = settings.index ?? []
  const methods = [['', 'Key'], ...indexes.map((index) => [keyFromText(index), `Index ${index}`])]
  const isOrderable = Boolean(settings.group || inputs.by)
  const showsRange = inputs.by ? hasRange : isOrderable
  const fieldName = (position) => formatKey(fields[position])
  const bound = (name) => {
    const label = inputs.by ? `${fieldName(equalCount)} ${name}` : { from: 'From', to: 'To' }[name]
    const placeholder = name === 'from' ? 'inclusive' : 'exclusive'
    return field(label, textInput(inputs, name, { disabled: !hasRange, placeholder }))
  }
  const equalInput = (_, position) =>
    field(`${fieldName(position)} is`, textInput(inputs.is, position, { name: `is${position}` }))
  const prefixField = field('Key prefix', textInput(inputs, 'prefix'))
  const orders = [['', 'Ascending'], ['true', 'Descending']]

  return form(
    view,
    { class: 'search', role: 'search', 'aria-label': 'Keys', onsubmit: () => submitSearch(view) },
    indexes.length > 0 && field('Find by', select(inputs, 'by', methods)),
    fields.slice(0, equalCount + 1).map(equalInput),
    !inputs.by && prefixField,
    showsRange && [bound('from'), bound('to')],
    Boolean(inputs.by) && prefixField,
    field('Where', textInput(inputs, 'where', { placeholder: '{"price":{"$lt":10}}' })),
    field('Fields', textInput(inputs, 'fields', { placeholder: 'name,price' })),
    isOrderable && field('Order', select(inputs, 'reverse', orders, { disabled: !isSorted })),
    levelField(inputs, settings, () => submitSearch(view)),
    h('button', {}, 'Search'),
    grantedPrefixLinks(bucket),
  )
}

function grantedPrefixLinks(bucket) {
  if (mayRead(bucket, '')) return null
  const link = (prefix) =>
    h('a', { class: 'tag key', href: searchHash(bucket, { prefix }) }, formatKey(prefix))
  return h('p', { class: 'tags soft' },
    'You have access to keys that begin with',
    readablePrefixes(bucket).map(link),
  )
}

function orderText({ search, settings }) {
  const direction = search.reverse ? 'descending' : 'ascending'
  if (search.by) return `Sorted by ${list(formatKey(search.by).split(','))}, ${direction}.`
  if (isWithinGroup(settings, search.prefix)) return `Sorted by key, ${direction}.`
  if (!settings.group) {
    return 'Keys are in hash order, not sorted. Only buckets with key groups have sorted ranges.'
  }
  return `Groups are in hash order. For a sorted range, enter a prefix that contains ${formatKey(keyFromText(settings.group))}`
}

const columns = [
  { title: 'Key' },
  { title: 'Value' },
  { title: 'Size', class: 'number' },
  { title: 'TTL', class: 'number' },
  { title: 'Siblings', class: 'number' },
]

function results(view) {
  const { bucket, rows, nextCursor } = view
  const emptyText = nextCursor
    ? 'No keys found so far. Continue with the next page.'
    : 'No keys found.'
  const examinedText = view.search.where && ` Examined ${plural(view.examined, 'key')}.`
  return h('section', { class: 'card table key-table' },
    rows.length === 0
      ? h('p', { class: 'soft empty' }, emptyText + examinedText)
      : [
          h('p', { class: 'soft order' },
            `${plural(rows.length, 'key')} on this page. ${orderText(view)}${examinedText}`,
          ),
          table(`Keys of ${bucket}`, columns, rows.map((row) => keyRow(view, row))),
        ],
    pager(view),
  )
}

function keyRow({ bucket, search }, { key, versions }) {
  const href = withLevel(keyHash(bucket, key), search.r)
  const size = versions.reduce((sum, version) => sum + version.size, 0)
  const expires = Math.max(...versions.map((version) => version.expires))
  const name = formatKey(key)
  return h('tr', { key },
    h('th', { scope: 'row' },
      h('a', { class: 'key', href, title: name }, h('bdi', {}, name)),
    ),
    h('td', { class: 'preview' }, valuePreview(versions[0])),
    h('td', { class: 'number' }, bytes(size)),
    ttlCell(expires),
    versions.length > 1
      ? h('td', { class: 'number warn', 'data-label': 'Siblings' }, h('b', {}, versions.length))
      : emptyCell(),
  )
}

function emptyCell() {
  return h('td', { class: 'number soft wide' }, '–')
}

function ttlCell(expires) {
  if (expires === Infinity) return emptyCell()
  const secondsLeft = (expires - nodeTime()) / 1000
  const props = { class: 'number', 'data-label': 'TTL', title: `Expires ${dateTime(expires)}` }
  return h('td', props, secondsLeft > 0 ? duration(secondsLeft) : 'expired')
}

/** The beginning of a value, on one line. */
function valuePreview({ text, data, contentType, isComplete }) {
  if (data.length === 0) return h('span', { class: 'tag' }, 'empty')
  const ellipsis = isComplete ? '' : '…'
  if (text === null) return [h('span', { class: 'tag' }, contentType), ` ${toHex(data)}${ellipsis}`]
  return h('bdi', {}, text.replace(/\s+/g, ' ').replace(/\p{C}/gu, '·') + ellipsis)
}

function pager({ bucket, search, nextCursor }) {
  if (!search.cursor && !nextCursor) return null
  const currentHash = searchHash(bucket, search)
  const nextHash = searchHash(bucket, { ...search, cursor: nextCursor })
  const previousHash = previousPages.get(currentHash)
  const link = (label, href, onclick) => h('a', { class: 'button', href, onclick }, label)
  return h('p', { class: 'actions pager' },
    search.cursor ? link('First page', searchHash(bucket, { ...search, cursor: '' })) : null,
    previousHash && link('Previous', previousHash),
    nextCursor && link('Next', nextHash, () => previousPages.set(nextHash, currentHash)),
  )
}
