// How the pages present the health of the cluster and of a node.

import { h } from './dom.js'
import { sentence } from './format.js'
import { currentHealth, isDown, state, unreachableText } from './state.js'

/** The health summary of "rondo status", split into its first word and the rest. */
function verdict() {
  const health = currentHealth()
  if (!health) {
    return { tone: 'soft', word: 'Unknown', rest: ' there is no current report from the cluster.' }
  }
  // The remedy for an outage is part of the first sentence, but too long for a title.
  const isOutage = health.status === 'unavailable'
  const message = isOutage ? health.message.replace('; ', '. ') : health.message
  const [summary, ...advice] = message.split(/(?<=\.) /)
  const [word, ...rest] = summary.split(':')
  const tone = { healthy: 'good', degraded: 'warn' }[health.status] ?? 'bad'
  return { tone, word, rest: rest.join(':'), advice }
}

/** The sentences that follow the title, and say what to do. */
export function healthAdvice() {
  return verdict().advice?.map(sentence) ?? []
}

export function healthTitle() {
  if (!state.health && !state.problem) return '\u00a0' // keeps the height of the line
  const { tone, word, rest } = verdict()
  return [h('span', { class: tone }, `${word}:`), rest]
}

/** The indicator in the header. */
export function healthBadge() {
  const { tone, word, rest } = verdict()
  const link = { href: '#/', title: `${word}:${rest}` }
  if (tone === 'good' && state.readOnlyReason) {
    return h('a', { ...link, class: 'health state warn', title: state.readOnlyReason }, 'Read-only')
  }
  return h('a', { ...link, class: `health state ${tone}` }, word)
}

export function isAboutBackups(warning) {
  return ['backup', 'backup_location'].includes(warning.code)
}

export function impairmentsOf(member) {
  return currentHealth()?.impairments?.filter(impairment => impairment.node_id === member.id) ?? []
}

export function memberBadge(member) {
  const { tone, text } = memberStatus(member)
  return h('span', { class: `state ${tone}` }, text)
}

function memberStatus(member) {
  const health = currentHealth()
  if (!health) return { tone: 'soft', text: 'unknown' }
  if (isDown(member)) return { tone: 'bad', text: unreachableText(member.name) }
  const [impairment] = impairmentsOf(member)
  if (impairment) return { tone: 'warn', text: impairment.cause.replaceAll('_', ' ') }
  if (health.slow?.includes(member.name)) return { tone: 'warn', text: 'slow' }
  if (member.state === 'member') return { tone: 'good', text: 'up' }
  if (member.state === 'none') return { tone: 'warn', text: 'not in the ring' }
  return { tone: 'warn', text: member.state }
}
