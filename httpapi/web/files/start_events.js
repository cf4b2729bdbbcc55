// Shortens the event log, in which a cluster start would otherwise take one line for each node.

import { compareNames, list } from './format.js'

const maxStartSpreadMs = 30_000

/**
 * Combines the start events of nodes that started at about the same time. A combined event has the
 * field nodes. events must be sorted newest first.
 */
export function groupStartEvents(events) {
  const grouped = []
  for (const event of events) {
    const previous = grouped.at(-1)
    if (previous && isSameStart(previous, event)) {
      grouped[grouped.length - 1] = combine(previous, event)
    } else {
      grouped.push(event)
    }
  }
  return grouped
}

function isSameStart(later, earlier) {
  const areStarts = later.kind === 'node_started' && earlier.kind === 'node_started'
  return areStarts && later.detail === earlier.detail && later.t - earlier.t < maxStartSpreadMs
}

function combine(group, event) {
  const names = new Set(group.nodes ?? [group.node]).add(event.node)
  const nodes = [...names].sort(compareNames)
  if (nodes.length === 1) return { ...group, nodes }
  const circumstance = event.detail ? ' after an unclean shutdown' : ''
  return { ...group, nodes, text: `${list(nodes)} started${circumstance}.` }
}
