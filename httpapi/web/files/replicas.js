// Where a key is stored, and whether its replicas agree.

import { get } from './api.js'
import { h } from './dom.js'
import { bytes, dateTime, latency, plural, sentence } from './format.js'
import { keyTarget } from './keys.js'
import { unreachableText } from './state.js'
import { decodeVersion, toHex } from './values.js'
import { nodeDot } from './widgets.js'

const previewBytes = 512

/** Returns the explanation of a key, or { problem }: the value is worth showing without it. */
export async function loadReplicas(bucket, key) {
  const target = keyTarget(bucket, key, `preview=${previewBytes}`)
  return get(`/v1/explain/${target}`).catch((problem) => ({ problem }))
}

/** showsValues adds what each replica stores, for a key that could not be read. */
export function replicasCard({ problem, replicas = [], partition }, { showsValues = false } = {}) {
  const heading = h('h2', {}, 'Replicas')
  if (problem) {
    return h('section', { class: 'card' },
      heading,
      h('p', { class: 'bad' }, sentence(problem.message)),
    )
  }

  const shown = replicas.filter((replica) => replica.role === 'owner' || replica.found)
  const hasRegions = new Set(shown.map((replica) => replica.region)).size > 1
  const item = (replica) =>
    h('li', { key: replica.node },
      nodeDot(replica.node),
      h('b', {}, replica.node),
      hasRegions && h('span', { class: 'soft' }, `in ${replica.region}`),
      h('span', { class: replica.ok ? 'soft' : 'bad', title: replica.error }, contentText(replica)),
      replica.ok && h('span', { class: 'soft number' }, latency(replica.ms)),
      replica.lock && lockNote(replica.lock),
      showsValues && replica.values?.map(decodeVersion).map(versionPreview),
    )
  return h('section', { class: 'card' },
    heading,
    showsValues &&
      h('p', { class: 'soft' },
        'A single replica may lack acknowledged writes, or have a write that was never acknowledged.',
      ),
    h('ul', { class: 'replicas' }, shown.map(item)),
    h('p', { class: 'soft' }, `${agreementText(shown)} Partition ${partition}.`),
  )
}

function lockNote({ transaction, since }) {
  return h('small', { class: 'detail warn' },
    `Locked by transaction ${transaction} since ${dateTime(since)}. This replica still has the value from before it.`,
  )
}

function versionPreview({ text, data, isComplete, size, modified }) {
  return h('div', { class: 'detail' },
    h('pre', { class: 'code' }, text ?? toHex(data), !isComplete && ' …'),
    h('small', { class: 'soft' }, `${bytes(size)}, written on ${dateTime(modified)}`),
  )
}

function contentText(replica) {
  if (!replica.ok) return unreachableText(replica.node)
  if (!replica.found) return 'not found'
  if (replica.role === 'pending') return 'future owner'
  if (replica.role !== 'owner') return 'fallback replica'
  if (replica.values.length > 0) return plural(replica.values.length, 'version')
  return replica.tombstones > 0 ? 'tombstone' : 'found'
}

function agreementText(replicas) {
  const responding = replicas.filter((replica) => replica.ok && replica.role === 'owner')
  const digests = new Set(responding.map((replica) => replica.digest))
  if (digests.size > 1) {
    return 'The replicas differ; read repair or anti-entropy will reconcile them.'
  }
  return responding.length > 1 ? `All ${responding.length} replicas that responded agree.` : ''
}
