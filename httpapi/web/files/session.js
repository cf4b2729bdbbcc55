// What the current user may do. The console uses this only to leave out what would fail. The node
// checks every request itself.

import { get } from './api.js'
import { keyFromText } from './keys.js'

/** The response of GET /v1/whoami, or null before the first one. */
export let currentUser = null

let grants = []

export async function loadCurrentUser() {
  currentUser = await get('/v1/whoami')
  grants = currentUser.grants.map(parseGrant)
}

/** Splits a grant such as "write orders/eu/". Missing parts are empty. */
export function parseGrant(text) {
  const [, action, bucket = '', prefix = ''] = /^(\w+)(?: ([^/]*)(?:\/(.*))?)?$/s.exec(text)
  return { action, bucket, prefix }
}

export function isAdmin() {
  return grants.some((grant) => grant.action === 'admin')
}

export function mayObserve() {
  return isAdmin() || grants.some((grant) => grant.action === 'observe')
}

/** Whether the user may see the traffic of some bucket. Access to a prefix is not enough. */
export function maySeeBucketStatistics() {
  return mayObserve() || grants.some((grant) => grant.bucket !== '' && grant.prefix === '')
}

/** The key prefixes that the user may read in a bucket. The prefix '' is the whole bucket. */
export function readablePrefixes(bucket) {
  return prefixesFor(['read', 'write', 'manage'], bucket)
}

export function writablePrefixes(bucket) {
  return prefixesFor(['write', 'manage'], bucket)
}

/** Whether the user may change the settings of a bucket, and drop it. '*' asks about all buckets. */
export function mayManage(bucket) {
  return prefixesFor(['manage'], bucket).length > 0
}

function prefixesFor(actions, bucket) {
  if (isAdmin()) return ['']
  const matching = grants.filter((grant) =>
    actions.includes(grant.action) && [bucket, '*'].includes(grant.bucket),
  )
  return [...new Set(matching.map((grant) => keyFromText(grant.prefix)))].sort()
}

/** Whether the user may read a key, or all keys with this prefix. */
export function mayRead(bucket, key) {
  return readablePrefixes(bucket).some((prefix) => key.startsWith(prefix))
}

export function mayWrite(bucket, key) {
  return writablePrefixes(bucket).some((prefix) => key.startsWith(prefix))
}

/** The buckets that the user's grants name. They need not exist yet. */
export function grantedBuckets() {
  const names = grants.map((grant) => grant.bucket).filter((name) => name !== '' && name !== '*')
  return [...new Set(names)]
}

/** The name of the only bucket that the user can see, or null if there may be several. */
export function onlyBucket() {
  const seesAll = mayObserve() || grants.some((grant) => grant.bucket === '*')
  const names = grantedBuckets()
  return !seesAll && names.length === 1 ? names[0] : null
}
