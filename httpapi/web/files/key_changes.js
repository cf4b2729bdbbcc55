// The changes of one key: save, keep one sibling, bring a version back, delete, and erase.
//
// Only erasing removes a version that the page has not shown. The others read the key again, and stop
// if it has changed. The write then carries the context of that read, so a write in between becomes
// a sibling or fails the condition. Only in a last-writer-wins bucket, and for the same field in a
// merge bucket, does the later of two such writes win, as it does for any client.

import { get, readJSON, request, send } from './api.js'
import { bucketType, typeNames } from './buckets.js'
import { confirmed } from './confirm.js'
import { encodeDraft, keepExpiryOf, keepExpiryQuery } from './draft.js'
import { dateTime, plural } from './format.js'
import { finishChange, precheck, Refusal, runChange } from './forms.js'
import { lastListing } from './key_table.js'
import { formatKey, keyHash, keyTarget } from './keys.js'
import { loadReplicas } from './replicas.js'
import { isSameEntry, readEntry, replacing } from './values.js'

export function saveDraft(view) {
  return runChange(view, async () => {
    const value = encodeDraft(view.draft)
    if (view.hasConflict && !(await confirmOverwrite(view))) return
    await put(view, value, 'Saved.')
  })
}

function confirmOverwrite({ entry }) {
  if (entry.versions.length === 0) return true
  return confirmed({
    question: 'Overwrite the stored value?',
    detail: 'Your value replaces the one that is shown on this page, which you did not start from.',
    action: 'Overwrite',
  })
}

export function keepSibling(view, version) {
  return runChange(view, async () => {
    const others = plural(view.entry.versions.length - 1, 'other sibling')
    const draftWarning = view.hasUnsavedChanges() ? ' Your merged value is discarded too.' : ''
    const question = {
      question: 'Keep only this sibling?',
      detail: `This permanently discards ${others}.${draftWarning}`,
      action: 'Keep it',
    }
    if (!(await confirmed(question))) return
    await putVersion(view, version, 'The siblings are resolved.')
  })
}

/** Writes a complete version from the history again. Call it within runChange. */
export async function bringBack(view, version) {
  const time = dateTime(version.modified)
  const draftWarning = view.hasUnsavedChanges() ? ' What you have typed is discarded.' : ''
  const question = {
    question: `Bring back the value of ${time}?`,
    detail: `It is written again, with its expiry time. What it replaces stays in the history.${draftWarning}`,
    action: 'Bring back',
  }
  if (await confirmed(question)) await putVersion(view, version, `Brought back the value of ${time}.`)
}

function putVersion(view, { data, contentType, expires }, successText) {
  return put(view, { body: data, contentType, query: keepExpiryQuery(expires) }, successText)
}

export function eraseKey(view) {
  return runChange(view, async () => {
    const name = formatKey(view.key)
    const question = {
      question: `Erase ${name}?`,
      detail: 'This permanently deletes the key and all its versions. Existing backups keep them.',
      action: 'Erase',
      mustType: 'erase',
    }
    if (!(await confirmed(question))) return
    await send('DELETE', `/v1/kv/${keyTarget(view.bucket, view.key, 'erase=true')}`)
    finishChange(view, lastListing(view.bucket).hash, `Erased ${name}.`)
  })
}

export function deleteKey(view) {
  return runChange(view, async () => {
    const name = formatKey(view.key)
    const siblingCount = view.entry.versions.length
    const what = siblingCount > 1 ? `all ${siblingCount} siblings` : 'the value'
    const question = {
      question: `Delete ${name}?`,
      detail: view.settings.keep_history
        ? `This deletes ${what} shown on this page. The history keeps a copy for ${view.settings.keep_history}.`
        : `This permanently deletes ${what} shown on this page.`,
      action: 'Delete',
    }
    if (!(await confirmed(question))) return
    await writeIfUnchanged(view, { method: 'DELETE' })
    finishChange(view, lastListing(view.bucket).hash, `Deleted ${name}.`)
  })
}

async function put(view, { body, contentType, query }, successText) {
  const written = await writeIfUnchanged(view, {
    method: 'PUT',
    query,
    body,
    headers: { 'Content-Type': contentType },
  })
  // With the context, the next read includes this write, even with r=1 or in a read replica.
  finishChange(view, keyHash(view.bucket, view.key), successText, {
    writtenContext: written.context,
  })
}

async function writeIfUnchanged(view, { method, query = '', headers = {}, body = undefined }) {
  await checkSettingsUnchanged(view)
  const current = await readIfUnchanged(view)
  const path = `/v1/kv/${keyTarget(view.bucket, view.key, query)}`
  const options = { method, body, headers: { ...headers, ...replacing(current, view.settings) } }
  try {
    return await readJSON(await request(path, options))
  } catch (problem) {
    // The node has noticed a write since the read, in a linearizable bucket or of a counter.
    const isRace = ['precondition_failed', 'conflict'].includes(problem.document.code)
    if (isRace && !problem.hasUnknownOutcome) await readIfUnchanged(view)
    throw problem
  }
}

/** Reads the settings again. Throws a Refusal if the page has described another effect of a write. */
async function checkSettingsUnchanged(view) {
  const shown = view.settings
  const current = await precheck(get(`/v1/buckets/${view.bucket}`))
  view.settings = current
  if (bucketType(current) === bucketType(shown) && current.ttl === shown.ttl) return

  const ttl = current.ttl === '0s' ? 'none' : current.ttl
  throw new Refusal(`Nothing was changed: the bucket was changed since you opened this page. Its type is now "${typeNames[bucketType(current)]}", and its default TTL is ${ttl}. Try again to go ahead.`)
}

/** Reads the key again. If it has changed, shows the new state and throws a Refusal. */
async function readIfUnchanged(view) {
  // A lower level, which may be the bucket's default, could miss an acknowledged write.
  const level = ['each', 'all'].includes(view.settings.r) ? view.settings.r : 'quorum'
  const read = (previewBytes) => precheck(readEntry(view.bucket, view.key, { previewBytes, level }))
  const current = await read(1)
  if (isSameEntry(current, view.entry)) return current

  const existed = view.entry.versions.length > 0
  view.entry = await read(view.previewBytes)
  view.replicas &&= await loadReplicas(view.bucket, view.key)
  if (view.draft) {
    view.hasConflict = true
    keepExpiryOf(view.draft, view.entry.versions)
  }
  if (view.entry.versions.length === 0) {
    throw new Refusal(
      'Nothing was changed: this key was deleted, or has expired, since you opened it.',
    )
  }
  if (!existed) {
    throw new Refusal(
      'Nothing was changed: this key already exists. Its stored value is shown above.',
    )
  }
  throw new Refusal('Nothing was changed: this key was written since you opened it. The page now shows its stored value.')
}
