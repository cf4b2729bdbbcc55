// What the views of the Data page share about buckets.

import { get } from './api.js'
import { h } from './dom.js'
import { compareNames } from './format.js'
import { bucketHash, formatKey, keyFromText } from './keys.js'
import { grantedBuckets, isAdmin, onlyBucket, readablePrefixes } from './session.js'
import { titleBar } from './widgets.js'

/** Mirrors api.DefaultBucket. */
export const defaultSettings = {
  n: 3,
  r: 'quorum',
  w: 'quorum',
  dw: 'quorum',
  sloppy: false,
  resolve: 'siblings',
  ttl: '0s',
}

export const typeNames = {
  siblings: 'Keeps siblings',
  lww: 'Last writer wins',
  merge: 'Merged JSON',
  linearizable: 'Linearizable',
}

/** How a bucket handles concurrent writes: a key of typeNames. */
export function bucketType(settings) {
  return settings.consistency === 'linearizable' ? 'linearizable' : settings.resolve
}

/** The buckets that the user can see, by name. Each is { name, settings, size, exists }. */
export async function loadBuckets() {
  const response = await get('/v1/buckets')
  // Maps, because a bucket may have the name of a property that every object inherits.
  const settings = new Map(Object.entries(response.buckets))
  const sizes = new Map(Object.entries(response.estimates ?? {}))
  const existing = new Set([...settings.keys(), ...response.without_settings])
  const names = [...new Set([...existing, ...grantedBuckets()])].sort(compareNames)
  const buckets = names.map((name) =>
    ({
      name,
      settings: settings.get(name) ?? defaultSettings,
      size: sizes.get(name),
      exists: existing.has(name),
    }),
  )
  return { buckets, isPartial: Boolean(response.partial) }
}

/** The type of a bucket, and the settings that matter most when browsing it. */
export function bucketTags(settings) {
  const tags = [typeNames[bucketType(settings)]]
  if (settings.table) tags.push('DynamoDB table')
  if (settings.group) tags.push(`Grouped by ${formatKey(keyFromText(settings.group))}`)
  if (settings.n !== defaultSettings.n) tags.push(`n=${settings.n}`)
  if (settings.ttl !== defaultSettings.ttl) tags.push(`TTL ${settings.ttl}`)
  if (settings.keep_history) tags.push(`History ${settings.keep_history}`)
  for (const index of settings.index ?? []) tags.push(`Index ${index}`)
  return h('span', { class: 'tags' }, tags.map((tag) => h('span', { class: 'tag' }, tag)))
}

/** The breadcrumbs that lead to a bucket. */
export function bucketsCrumb() {
  return onlyBucket() ? [] : [['Buckets', '#/data']]
}

/** The title of a bucket, with links to its views. current is the name of one. */
export function bucketHeader(bucket, settings, current, actions) {
  const tab = (name, href) => h('a', { href, 'aria-current': name === current && 'page' }, name)
  return [
    titleBar({
      crumbs: bucketsCrumb(),
      title: bucket,
      subtitle: settings && bucketTags(settings),
      actions,
    }),
    h('nav', { class: 'tabs', 'aria-label': 'Bucket' },
      readablePrefixes(bucket).length > 0 && tab('Keys', bucketHash(bucket)),
      tab('Settings', `${bucketHash(bucket)}?settings`),
      settings?.keep_history && isAdmin() && tab('Undo', `${bucketHash(bucket)}?undo`),
    ),
  ]
}
