// How the console presents jobs, which are backups, restores, deletions and undos that the cluster runs.

import { h } from './dom.js'
import { bytes, count, dateTime, plural, sentence } from './format.js'

const tones = { succeeded: 'good', failed: 'bad', interrupted: 'bad', cancelled: 'warn' }

export function isActive(job) {
  return job.state === 'running' || job.state === 'cancelling'
}

/** Whether a job writes to the cluster. */
export function changesData(job) {
  const request = job.restore_request ?? job.undo_request
  return ['restore', 'undo'].includes(job.kind) && !request?.dry_run
}

/** What a restore request selects, such as "bucket carts as old-carts". */
export function restoreScope({ bucket = '', prefix = '', as = '' } = {}) {
  if (!bucket) return 'all buckets'
  const source = prefix ? `prefix ${prefix} of bucket ${bucket}` : `bucket ${bucket}`
  return as ? `${source} as ${as}` : source
}

/** A job with its progress or its result. controls is optional. */
export function jobSummary(job, controls) {
  const { keys, total_keys: total } = job.progress
  return h('div', { key: job.id, class: 'job' },
    h('div', { class: 'card-title' },
      h('b', {}, `${title(job)}: `, h('span', { class: tones[job.state] }, job.state)),
      controls,
    ),
    // Without a value, the bar only shows activity.
    isActive(job) &&
      h('progress', { 'aria-label': 'Progress', ...(total ? { value: keys / total } : {}) }),
    h('p', {}, progressText(job)),
    job.created_users && h('p', {}, createdUsers(job)),
    job.would_restore && h('pre', { class: 'code', tabindex: 0 }, job.would_restore.join('\n')),
    job.spared_keys && [
      h('p', {}, 'Spared, because they were written later:'),
      h('pre', { class: 'code', tabindex: 0 }, job.spared_keys.join('\n')),
    ],
    job.error && h('p', { class: tones[job.state] }, sentence(job.error)),
    job.warnings?.map((text) => h('p', { class: 'warn' }, sentence(text))),
    job.failures && h('pre', { class: 'code', tabindex: 0 }, job.failures.join('\n')),
    h('p', { class: 'soft' }, origin(job)),
  )
}

function title(job) {
  if (job.kind === 'backup') return job.scheduled ? 'Scheduled backup' : 'Backup'
  if (job.kind === 'deletion') return `Deletion of the backup of ${dateTime(job.backup)}`
  if (job.kind === 'undo') {
    return `${changesData(job) ? 'Undo' : 'Dry run for an undo'} in bucket ${job.bucket}`
  }
  return `${changesData(job) ? 'Restore of' : 'Dry run for'} ${restoreScope(job.restore_request)}`
}

function progressText(job) {
  if (job.kind === 'deletion') return `${bytes(job.progress.freed_bytes ?? 0)} freed.`
  return job.kind === 'backup' ? backupProgress(job) : restoreProgress(job)
}

function backupProgress({ progress }) {
  const parts = [`${plural(progress.keys, 'key')} read`]
  if (progress.stored_bytes) parts.push(`${bytes(progress.stored_bytes)} of new files`)
  if (progress.verified_bytes) parts.push(`${bytes(progress.verified_bytes)} of older files checked`)
  if (progress.pruned) parts.push(`${plural(progress.pruned, 'old backup')} removed`)
  if (progress.freed_bytes) parts.push(`${bytes(progress.freed_bytes)} freed`)
  return `${parts.join(', ')}.`
}

function restoreProgress(job) {
  const { keys, total_keys: total, restored, unchanged, skipped, expired, failed } = job.progress
  const { deleted, spared } = job.progress
  const isUndo = job.kind === 'undo'
  const parts = [
    total ? `${count(keys)} of ${plural(total, 'key')} read` : `${plural(keys, 'key')} read`,
    `${count(restored)} ${changesData(job) ? 'restored' : 'would be restored'}`,
  ]
  if (deleted) parts.push(`${count(deleted)} ${changesData(job) ? 'deleted' : 'would be deleted'}`)
  if (unchanged) parts.push(`${count(unchanged)} ${isUndo ? 'unchanged' : 'already present'}`)
  if (skipped) parts.push(`${count(skipped)} skipped (changed since the backup)`)
  if (spared) parts.push(`${count(spared)} ${isUndo ? 'spared' : 'changed at other times'}`)
  if (expired) parts.push(`${count(expired)} expired`)
  if (failed) parts.push(`${count(failed)} failed`)
  return `${parts.join(', ')}.`
}

function createdUsers(job) {
  const verb = changesData(job) ? 'Created' : 'Would create'
  return `${verb} users: ${job.created_users.join(', ')}.`
}

function origin(job) {
  const parts = [`Started ${dateTime(job.started)} on ${job.node}`]
  if (job.user) parts.push(`by ${job.user}`)
  if (job.attempt > 1) parts.push(`attempt ${job.attempt}`)
  if (job.kind === 'restore' && job.backup) parts.push(`from backup ${job.backup}`)
  return `${parts.join(', ')}.`
}
