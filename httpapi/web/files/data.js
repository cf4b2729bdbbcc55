// The Data page. It shows the list of buckets, and hands the other addresses to their views:
//
//   #/data?new                 bucket_settings.js
//   #/data/BUCKET?settings     bucket_settings.js
//   #/data/BUCKET?prefix=…     key_table.js
//   #/data/BUCKET?new          key_page.js
//   #/data/BUCKET?import       import_page.js
//   #/data/BUCKET?undo         undo_page.js
//   #/data/BUCKET/KEY?r=…      key_page.js

import { newBucketPage, settingsPage } from './bucket_settings.js'
import { bucketTags, loadBuckets } from './buckets.js'
import { h } from './dom.js'
import { count, list } from './format.js'
import { loadView, messageBar } from './forms.js'
import { importPage } from './import_page.js'
import { keyPage, newKeyPage } from './key_page.js'
import { keyTablePage, listingPath } from './key_table.js'
import { bucketHash, isBucketName, keyFromURL, keyTarget } from './keys.js'
import { levelOf, levelQuery } from './levels.js'
import { nameTable } from './name_table.js'
import { viewState } from './router.js'
import { currentUser, isAdmin, mayManage, mayObserve, onlyBucket, readablePrefixes } from './session.js'
import { state } from './state.js'
import { undoPage } from './undo_page.js'
import { headline, loading, titleBar } from './widgets.js'

function parseRoute({ path, query }) {
  const [bucket, ...key] = path
  return { bucket: bucket || onlyBucket(), key: keyFromURL(key.join('/')), query }
}

export function page(route) {
  if (currentUser.grants.length === 0) {
    return headline('You have no permissions.', 'Ask an administrator for a grant.')
  }
  const { bucket, key, query } = parseRoute(route)
  if (!bucket) return query === 'new' && mayManage('*') ? newBucketPage() : bucketListPage()
  if (!isBucketName(bucket)) {
    return headline(
      'This is not a bucket name.',
      'Names consist of A-Z a-z 0-9 . _ - and are not . or ..',
    )
  }

  const hasKeyAccess = readablePrefixes(bucket).length > 0
  if (!hasKeyAccess && !mayObserve()) {
    return headline(
      `You have no access to bucket ${bucket}.`,
      h('a', { href: '#/data' }, 'Show your data'),
    )
  }
  if (query === 'settings' || !hasKeyAccess) return settingsPage(bucket)
  if (key) return keyPage(bucket, key, levelOf(query))
  if (query === 'new') return newKeyPage(bucket)
  if (query === 'import') return importPage(bucket)
  if (query === 'undo' && isAdmin()) return undoPage(bucket)
  return keyTablePage(bucket, query)
}

export function apiPath(route) {
  const { bucket, key, query } = parseRoute(route)
  if (!bucket) return '/v1/buckets'
  if (!isBucketName(bucket) || ['new', 'import', 'undo'].includes(query)) return null
  if (query === 'settings' || readablePrefixes(bucket).length === 0) return `/v1/buckets/${bucket}`
  if (key) return `/v1/kv/${keyTarget(bucket, key, levelQuery(levelOf(query)))}`
  return listingPath(bucket, query)
}

function bucketListPage() {
  const view = viewState(
    'buckets',
    (handover) => loadView({ filter: '', ...handover }, loadBucketList),
  )
  return [
    titleBar({
      title: 'Buckets',
      subtitle: 'Buckets are created on first write. Create one yourself to choose its settings.',
      actions: mayManage('*') &&
        h('a', { class: 'button main', href: '#/data?new' }, 'New bucket'),
    }),
    messageBar(view),
    view.isLoading && loading(),
    view.buckets && [extrapolationNote(), bucketList(view)],
  ]
}

function extrapolationNote() {
  const down = state.health?.down ?? []
  if (down.length === 0) return null
  return h('p', { class: 'bar warn' },
    `Without ${list(down)}, keys and sizes are extrapolated from the other nodes, and may be far off.`,
  )
}

async function loadBucketList(view) {
  const { buckets, isPartial } = await loadBuckets()
  view.buckets = buckets
  if (isPartial) {
    view.message = { tone: 'warn', text: 'Too few nodes responded, so buckets may be missing.' }
  }
}

const columns = [
  { title: 'Bucket' },
  { title: 'Type', class: 'fill-width' },
  { title: 'Keys', class: 'number' },
  { title: 'Settings', class: 'wide', isHidden: true },
]

function bucketList(view) {
  return nameTable(view, {
    noun: 'bucket',
    caption: 'Buckets, with estimated key counts',
    columns,
    items: view.buckets,
    row: bucketRow,
  })
}

function bucketRow({ name, settings, size }) {
  const settingsLink = h(
    'a',
    { href: `${bucketHash(name)}?settings`, 'aria-label': `Settings of ${name}` },
    'Settings',
  )
  return h('tr', { key: name },
    h('th', { scope: 'row', class: 'name-cell' }, h('a', { href: bucketHash(name) }, name)),
    h('td', { class: 'fill-width' }, bucketTags(settings)),
    h('td', { class: 'number' }, size ? `≈ ${count(size.keys)}` : '–'),
    h('td', { class: 'wide soft' }, settingsLink),
  )
}
