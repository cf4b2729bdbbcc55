// The consistency level at which the Data page reads. It is the parameter r of the address, and ''
// stands for the bucket's default.

import { bucketType } from './buckets.js'
import { field, select } from './forms.js'
import { state } from './state.js'

export function levelOf(query) {
  return new URLSearchParams(query).get('r') ?? ''
}

export function levelQuery(level) {
  return level && `r=${encodeURIComponent(level)}`
}

/** Adds a level to an address that has no query. */
export function withLevel(hash, level) {
  return level ? `${hash}?${levelQuery(level)}` : hash
}

/** The selector for model.r. A linearizable bucket has none, because it always reads a quorum. */
export function levelField(model, settings, afterInput) {
  if (bucketType(settings) === 'linearizable' && !model.r) return null
  const mayHaveRegions = state.cluster?.regions.length !== 1
  const levels = mayHaveRegions
    ? ['one', 'local', 'quorum', 'each', 'all']
    : ['one', 'quorum', 'all']
  if (model.r && !levels.includes(model.r)) levels.push(model.r)
  const options = [['', `Default (${settings.r})`], ...levels.map((level) => [level, level])]
  return field('Read consistency', select(model, 'r', options, { afterInput }))
}
