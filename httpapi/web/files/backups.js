// The Backups page. The cluster knows only when the last backup finished: "rondo backup" runs
// outside of it, and reports that time.

import { baseURL, nodeTime } from './api.js'
import { h } from './dom.js'
import { age, dateTime } from './format.js'
import { currentUser } from './session.js'
import { state } from './state.js'
import { copyButton, headline, loading } from './widgets.js'

const overdueSeconds = 2 * 86_400 // the threshold of the alert RondoBackupOld
const exampleLocation = 's3://my-bucket/rondo'

export function page() {
  if (!state.cluster) return !state.problem && loading()
  const ended = state.cluster.last_backup
  return [
    statusHeadline(ended),
    h('div', { class: 'columns' }, backupCard(), ended && restoreCard()),
  ]
}

function statusHeadline(ended) {
  if (!ended) {
    const title = [
      h('span', { class: 'warn' }, 'No backup:'),
      ' none has been recorded for this cluster.',
    ]
    return headline(
      title,
      'Replication is not a backup: an accidental delete reaches every replica.',
    )
  }

  const seconds = (nodeTime() - Date.parse(ended)) / 1000
  const isOverdue = seconds > overdueSeconds
  const word = isOverdue
    ? h('span', { class: 'warn' }, 'Overdue:')
    : h('span', { class: 'good' }, 'Recent:')
  const advice = isOverdue
    ? 'Check the backup job with "systemctl status rondo-backup" or "kubectl get jobs".'
    : 'The cluster does not know whether the backup is still intact, so verify it regularly.'
  return headline(
    [word, ` the last backup is ${age(seconds)} old.`],
    `It finished on ${dateTime(ended)}. ${advice}`,
  )
}

function command(description, line) {
  return [
    h('p', {}, description),
    h('div', { class: 'command' }, h('pre', { class: 'code' }, line), copyButton(line)),
  ]
}

function backupCard() {
  const node = `--node ${baseURL}`
  return h('section', { class: 'card' },
    h('h2', {}, 'Back up'),
    command(
      'Back up all buckets to S3, or to a directory. Later backups write only what has changed.',
      `rondo backup ${exampleLocation} ${node} --keep 24h,7d,12w`,
    ),
    Boolean(currentUser.name) &&
      h('p', { class: 'soft' },
        'Set RONDO_USER and RONDO_PASSWORD to a user with the grant "read *".',
      ),
    command(
      'To run it every night, fill in /etc/rondo/backup.env on one machine, and start the timer. On Kubernetes, set backup.enabled in the Helm chart.',
      'systemctl enable --now rondo-backup.timer',
    ),
  )
}

function restoreCard() {
  return h('section', { class: 'card' },
    h('h2', {}, 'Verify and restore'),
    command('List the backups in a location.', `rondo backup list ${exampleLocation}`),
    command('Read every file and verify its checksum.', `rondo backup verify ${exampleLocation}`),
    command(
      'See what restoring one bucket would write.',
      `rondo restore ${exampleLocation} --node ${baseURL} --bucket NAME --dry-run`,
    ),
  )
}
