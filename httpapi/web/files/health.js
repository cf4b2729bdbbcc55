// How the pages present the health of the cluster and of a node.

import { h } from './dom.js'
import { currentHealth, state, unreachableText } from './state.js'

/** The health summary of "rondo status", split into its first word and the rest. */
function verdict() {
  const health = currentHealth()
  if (!health) {
    return { tone: 'soft', word: 'Unknown', rest: ' there is no current report from the cluster.' }
  }
  const [word, ...rest] = health.message.split(':')
  const tone = { healthy: 'good', degraded: 'warn' }[health.status] ?? 'bad'
  return { tone, word, rest: rest.join(':') }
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

export function memberBadge(member) {
  const { tone, text } = memberStatus(member)
  return h('span', { class: `state ${tone}` }, text)
}

function memberStatus(member) {
  const health = currentHealth()
  if (!health) return { tone: 'soft', text: 'unknown' }
  if (member.health === 'dead') return { tone: 'bad', text: unreachableText(member.name) }
  if (member.health === 'suspect') return { tone: 'warn', text: 'suspect' }
  if (health.slow?.includes(member.name)) return { tone: 'warn', text: 'slow' }
  if (member.state === 'member') return { tone: 'good', text: 'up' }
  if (member.state === 'none') return { tone: 'warn', text: 'not in the ring' }
  return { tone: 'warn', text: member.state }
}
