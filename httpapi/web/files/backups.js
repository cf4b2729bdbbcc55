// The Backups page: the backups in the nodes' --backup-to, and the jobs that make, restore and
// delete them. Users who may only observe see the same without the controls.

import { get, nodeTime, send } from './api.js'
import { confirmed } from './confirm.js'
import { h, redraw } from './dom.js'
import { age, bytes, count, dateTime, duration, sentence } from './format.js'
import { isAboutBackups } from './health.js'
import {
  button,
  checkbox,
  field,
  form,
  messageBar,
  pollView,
  runChange,
  select,
  textInput,
} from './forms.js'
import { changesData, isActive, jobSummary, restoreScope } from './jobs.js'
import { viewState } from './router.js'
import { isAdmin } from './session.js'
import { refresh, state } from './state.js'
import { factList, headline, loading, table } from './widgets.js'

const pollIntervalMs = 1000
const maxListingAgeMs = 60_000 // a listing reads every manifest, possibly from S3

function createView() {
  return {
    jobs: [], // newest first
    listing: null, // GET /v1/backups
    listingProblem: null,
    listedAt: 0,
    listedAfterJob: null, // the ID of the last job that had ended by then
    backupInputs: { force: false },
    restore: null, // { backup, inputs } while the form is open
    retention: null, // the same, for the form that keeps or deletes a backup
  }
}

export function page() {
  if (!state.cluster) return !state.problem && loading()
  const view = viewState('backups', () => pollView(createView(), load, pollIntervalMs))
  const [latest, ...earlier] = view.jobs
  return [
    statusHeadline(view),
    messageBar(view),
    view.pollProblem &&
      h('p', { class: 'bar message bad', role: 'alert' },
        `The jobs may be out of date: ${view.pollProblem.message}.`,
      ),
    h('div', { class: 'stack' },
      latest && h('section', { class: 'card' }, jobSummary(latest, cancelButton(view, latest))),
      mainCards(view),
      earlier.length > 0 &&
        h('details', { class: 'card' },
          h('summary', {}, 'Earlier jobs'),
          earlier.map((job) => jobSummary(job)),
        ),
    ),
  ]
}

function mainCards(view) {
  if (view.restore) return restoreForm(view)
  if (view.retention) return retentionForm(view)
  return locationCards(view)
}

async function load(view) {
  const { jobs } = await get('/v1/jobs')
  view.jobs = jobs

  const lastEnded = jobs.find((job) => !isActive(job))?.id ?? null
  const hasJobEnded = lastEnded !== view.listedAfterJob
  if (view.isListing || (!hasJobEnded && Date.now() - view.listedAt < maxListingAgeMs)) return
  view.listedAfterJob = lastEnded
  if (hasJobEnded) refresh() // for the headline
  loadListing(view) // not awaited: a location that hangs must not hide the progress of jobs
}

async function loadListing(view) {
  view.isListing = true
  try {
    view.listing = await get('/v1/backups')
    view.listingProblem = null
  } catch (problem) {
    view.listingProblem = problem
  }
  view.isListing = false
  view.listedAt = Date.now()
  redraw()
}

/** Mirrors the threshold of the alert RondoBackupOld. */
function overdueSeconds(intervalSeconds = 86_400) {
  return Math.max(3600, 2 * intervalSeconds)
}

function statusHeadline({ listing }) {
  const ended = state.cluster.last_backup
  const problem = state.health?.warnings.filter(isAboutBackups).map((w) => w.message).join(' ')
  const warn = (word) => h('span', { class: 'warn' }, word)
  if (!ended) {
    return headline(
      [warn('No backup:'), ' none has been recorded for this cluster.'],
      problem || 'Replication is not a backup: an accidental delete reaches every replica.',
    )
  }

  const seconds = (nodeTime() - Date.parse(ended)) / 1000
  let word = h('span', { class: 'good' }, 'Recent:')
  if (seconds > overdueSeconds(listing?.interval_s)) word = warn('Overdue:')
  else if (problem) word = warn('Attention:')
  return headline(
    [word, ` the last backup is ${age(seconds)} old.`],
    problem || `It finished on ${dateTime(ended)}.`,
  )
}

function locationCards(view) {
  const { listing, listingProblem } = view
  if (listingProblem?.document.code === 'conflict') return setupCard()
  if (listingProblem) {
    return h('section', { class: 'card' },
      h('p', { class: 'bad message', role: 'alert' }, sentence(listingProblem.message)),
      button('Try again', () => loadListing(view), { disabled: view.isListing }),
    )
  }
  if (!listing) return !view.pollProblem && loading()
  return [
    h('div', { class: 'columns' }, locationCard(listing), isAdmin() && backupForm(view)),
    backupTable(view),
  ]
}

function setupCard() {
  const settings = [
    'RONDO_BACKUP_TO=s3://my-bucket/rondo',
    'RONDO_BACKUP_INTERVAL=24h',
    'RONDO_BACKUP_KEEP=7d,12w',
  ]
  return h('section', { class: 'card' },
    h('h2', {}, 'Set up backups'),
    h('p', {},
      'This node has no backup location. Give all nodes the same S3 location or shared directory, and restart them one at a time:',
    ),
    h('pre', { class: 'code' }, settings.join('\n')),
  )
}

function locationCard({ location, interval_s: interval, time, keep, warnings = [] }) {
  return h('section', { class: 'card' },
    h('h2', {}, 'Settings'),
    factList([
      ['Location', location],
      ['Schedule', scheduleText(interval, time)],
      ['Retention', keep ? `${keep}, and all of the last 48 hours` : 'all backups'],
    ]),
    warnings.map((text) => h('p', { class: 'warn message' }, sentence(text))),
  )
}

function scheduleText(intervalSeconds, time) {
  if (!intervalSeconds) return 'none; see RONDO_BACKUP_INTERVAL'
  const every = `every ${duration(intervalSeconds)}`
  if (!time) return every
  return `${every}, ${intervalSeconds < 86_400 ? 'counted from' : 'at'} ${time} UTC`
}

function backupForm(view) {
  return form(
    view,
    { class: 'card', onsubmit: () => startBackup(view) },
    h('h2', {}, 'New backup'),
    checkbox(view.backupInputs, 'force', 'Force it: take the location over, and accept missing data'),
    h('p', { class: 'actions' },
      h('button', { class: 'main', disabled: view.jobs.some(isActive) }, 'Back up now'),
    ),
  )
}

function startBackup(view) {
  return runChange(view, async () => {
    const { force } = view.backupInputs
    const risks = [
      'If the location belongs to another cluster, that cluster can no longer back up there.',
      'This becomes the latest backup, even if a restore is missing or incomplete.',
      'If backups were lost, their remaining files may be removed.',
    ]
    const question = { question: 'Start this backup?', detail: risks.join(' '), action: 'Back up' }
    if (force && !(await confirmed(question))) return
    showJob(view, await send('POST', '/v1/backups', { force }))
    view.backupInputs.force = false
  })
}

/** Shows a job that was just started or changed, without waiting for the next poll. */
function showJob(view, job) {
  view.jobs = [job, ...view.jobs.filter((other) => other.id !== job.id)]
  scrollTo(0, 0)
}

const columns = [
  { title: 'Backup' },
  { title: 'Keys', class: 'number' },
  { title: 'Buckets', class: 'number wide' },
  { title: 'Stored', class: 'number wide' },
  { title: 'Actions', isHidden: true },
]

function backupTable(view) {
  const unusable = (view.listing.unusable ?? []).map((id) => ({ id, ended: id, isUnusable: true }))
  const backups = [...view.listing.backups, ...unusable]
  backups.sort((a, b) => Date.parse(b.ended) - Date.parse(a.ended))
  if (backups.length === 0) return h('p', { class: 'card soft empty' }, 'No backups yet.')
  const row = (backup) =>
    h('tr', { key: backup.id },
      h('td', { class: 'long fill-width' }, h('b', {}, dateTime(backup.ended)), notes(backup)),
      h('td', { class: 'number' }, !backup.isUnusable && count(backup.keys)),
      h('td', { class: 'number wide' }, !backup.isUnusable && count(backup.buckets.length)),
      h('td', { class: 'number wide' }, !backup.isUnusable && bytes(backup.stored_bytes)),
      h('td', {}, isAdmin() && rowActions(view, backup)),
    )
  return h('section', { class: 'card table' },
    table('Backups, newest first', columns, backups.map(row)),
  )
}

function rowActions(view, backup) {
  return h('div', { class: 'row-actions' },
    !backup.isUnusable && button('Restore …', () => openRestoreForm(view, backup)),
    button('Keep or delete …', () => openRetentionForm(view, backup)),
  )
}

function isKept(backup) {
  return Date.parse(backup.keep_until) > nodeTime()
}

/** The last day of a backup's protection in UTC, or ''. */
function keptUntilDay(backup) {
  return isKept(backup) ? backup.keep_until.split('T')[0] : ''
}

function notes(backup) {
  const tags = [
    backup.encrypted && 'Encrypted',
    backup.users && 'With users',
    ...(backup.excluded_buckets ?? []).map((name) => `Excludes ${name}`),
    backup.other_cluster && 'From another cluster',
    isKept(backup) && `Kept until ${keptUntilDay(backup)}`,
  ]
  return [
    h('span', { class: 'tags' },
      (backup.damaged || backup.isUnusable) && h('span', { class: 'tag' }, h('b', { class: 'bad' }, 'Damaged')),
      tags.map((tag) => tag && h('span', { class: 'tag' }, tag)),
    ),
    backup.warnings?.map((text) => h('div', { class: 'warn' }, sentence(text))),
  ]
}

function openRetentionForm(view, backup) {
  view.retention = { backup, inputs: { until: keptUntilDay(backup), force: false } }
  scrollTo(0, 0)
}

function retentionForm(view) {
  const { backup, inputs } = view.retention
  const canDelete = !isKept(backup) && !view.jobs.some(isActive)
  const hint = 'Until the end of this day in UTC, the backup can be neither pruned nor deleted.'
  function close() {
    view.retention = null
  }
  return form(
    view,
    { class: 'card', onsubmit: () => runChange(view, () => sendKeepUntil(view, inputs.until)) },
    h('h2', {}, `Keep or delete the backup of ${dateTime(backup.ended)}`),
    notes(backup),
    h('div', { class: 'fields' },
      field('Keep until', textInput(inputs, 'until', { type: 'date', required: true }), hint),
    ),
    checkbox(inputs, 'force', 'Force it, even if the location belongs to another cluster'),
    h('p', { class: 'actions' },
      h('button', { class: 'main' }, 'Keep'),
      // The listing does not say whether an unusable backup is kept.
      (isKept(backup) || backup.isUnusable) && button('Release', () => releaseBackup(view)),
      button('Delete', () => deleteBackup(view), { class: 'danger', disabled: !canDelete }),
      button('Close', close),
    ),
  )
}

function retentionPath({ backup, inputs }) {
  return `/v1/backups/${backup.id}${inputs.force ? '?force=true' : ''}`
}

/** day is null to release the backup. */
async function sendKeepUntil(view, day) {
  await send('PATCH', retentionPath(view.retention), { keep_until: day })
  await loadListing(view)
  const text = day ? `The backup is kept until ${day}.` : 'The backup was released.'
  view.message = { tone: 'good', text }
  view.retention = null
}

function releaseBackup(view) {
  return runChange(view, async () => {
    const question = {
      question: 'Release this backup?',
      detail: 'The retention rules apply again, so the next backup may remove it.',
      action: 'Release',
    }
    if (await confirmed(question)) await sendKeepUntil(view, null)
  })
}

function deleteBackup(view) {
  return runChange(view, async () => {
    const { backup } = view.retention
    const hasOthers = view.listing.backups.some(
      (other) => other.id !== backup.id && !other.damaged && !other.other_cluster,
    )
    const others = hasOthers
      ? 'The other backups are not affected.'
      : 'This cluster has no other intact backup in this location.'
    const question = {
      question: `Delete the backup of ${dateTime(backup.ended)}?`,
      detail: `This cannot be undone. ${others}`,
      action: 'Delete',
      mustType: 'delete',
    }
    if (!(await confirmed(question))) return
    showJob(view, await send('DELETE', retentionPath(view.retention)))
    view.retention = null
  })
}

function openRestoreForm(view, backup) {
  const options = { overwrite: false, noExpiry: false, users: false, trusted: false }
  const inputs = { bucket: '', as: '', prefix: '', ...options }
  view.restore = { backup, inputs }
  scrollTo(0, 0)
}

function restoreForm(view) {
  const { backup, inputs } = view.restore
  const buckets = [['', 'All buckets'], ...backup.buckets.map((name) => [name, name])]
  const disabled = view.jobs.some(isActive)
  function close() {
    view.restore = null
  }
  return form(
    view,
    { class: 'card', onsubmit: () => startRestore(view) },
    h('h2', {}, `Restore the backup of ${dateTime(backup.ended)}`),
    notes(backup),
    h('div', { class: 'fields' },
      field('Bucket', select(inputs, 'bucket', buckets)),
      inputs.bucket !== '' && [
        field('Into bucket', textInput(inputs, 'as', { placeholder: inputs.bucket })),
        field('Key prefix', textInput(inputs, 'prefix', { placeholder: 'all keys' })),
      ],
    ),
    checkbox(inputs, 'overwrite', 'Overwrite keys that now have a different value'),
    inputs.bucket !== '' &&
      checkbox(inputs, 'noExpiry', 'Restore expired keys too; no restored value will ever expire'),
    backup.users && checkbox(inputs, 'users', 'Create all users that the cluster lacks, even removed ones'),
    !backup.encrypted &&
      checkbox(inputs, 'trusted', 'Trust this unencrypted backup, even if the nodes encrypt theirs'),
    h('p', { class: 'actions' },
      h('button', { class: 'main', disabled }, 'Restore'),
      button('Dry run', () => startDryRun(view), { disabled }),
      button('Close', close),
    ),
  )
}

/** The request for the form. Inputs that are hidden or empty are not sent. */
function restoreRequest({ inputs }) {
  const { bucket, as, prefix, overwrite, noExpiry, users, trusted } = inputs
  const scope = { bucket, as: as || undefined, prefix: prefix || undefined, no_expiry: noExpiry }
  return { ...(bucket ? scope : {}), overwrite, users: users || undefined, allow_unencrypted: trusted }
}

async function sendRestore(view, request) {
  showJob(view, await send('POST', `/v1/backups/${view.restore.backup.id}/restore`, request))
}

function startDryRun(view) {
  const request = { ...restoreRequest(view.restore), dry_run: true }
  return runChange(view, () => sendRestore(view, request))
}

function startRestore(view) {
  return runChange(view, async () => {
    const request = restoreRequest(view.restore)
    const changedKeys = request.overwrite
      ? 'Keys that were changed permanently lose their newer values.'
      : 'Keys that were changed keep their newer values.'
    const question = {
      question: `Restore ${restoreScope(request)}?`,
      detail: `Keys that were deleted after the backup come back. ${changedKeys}`,
      action: 'Restore',
      mustType: request.overwrite ? 'overwrite' : undefined,
    }
    if (!(await confirmed(question))) return
    await sendRestore(view, request)
    view.restore = null
  })
}

function cancelButton(view, job) {
  if (!isAdmin() || job.state !== 'running') return null
  return button('Cancel the job', () => cancelJob(view, job), { disabled: view.isBusy })
}

function effectOfCancelling(job) {
  if (job.kind === 'deletion') return 'The backup may already be gone. The others are not affected.'
  return changesData(job)
    ? `The keys that it has restored so far remain. Repeat the ${job.kind} to complete it.`
    : 'The data and the existing backups are not affected.'
}

function cancelJob(view, job) {
  return runChange(view, async () => {
    const detail = effectOfCancelling(job)
    const question = { question: `Cancel this ${job.kind}?`, detail, action: 'Cancel the job' }
    if (await confirmed(question)) showJob(view, await send('DELETE', `/v1/jobs/${job.id}`))
  })
}
