// The overview page: cluster health, latency, repairs and the node table.

import { nodeTime } from './api.js'
import { chart } from './chart.js'
import { h } from './dom.js'
import { age, bytes, count, duration, hour, latency, list, plural } from './format.js'
import { healthAdvice, healthTitle, isAboutBackups, memberBadge } from './health.js'
import { highlightOnHover, isHighlighted, ringPicture } from './ring_picture.js'
import { groupStartEvents } from './start_events.js'
import { currentHealth, isDown, state, unreachableText } from './state.js'
import { choiceButtons, headline, loading, nodeDot } from './widgets.js'

const highLagSeconds = 60 // the threshold of the health summary

export const requestLines = [
  { name: 'reads', key: 'reads', kind: 'first' },
  { name: 'writes', key: 'writes', kind: 'second' },
  { name: 'failed', key: 'failed', kind: 'bad' },
]
export const latencyLines = [
  { name: 'reads', key: 'read_p99_ms', kind: 'first' },
  { name: 'writes', key: 'write_p99_ms', kind: 'second' },
]
const timeRanges = [['10 minutes', 'seconds'], ['24 hours', 'minutes']]

let resolution = 'seconds' // the field of state that the charts show

export function page() {
  if (!state.cluster) return !state.problem && loading()
  if (state.health && !currentHealth()) {
    const explanation = 'The charts and events end at the last response.'
    return [headline(healthTitle(), explanation), charts(), recentEvents()]
  }
  return [
    headline(healthTitle(), repairText(), backupText()),
    warningsCard(),
    state.readOnlyReason && readOnlyCard(),
    h('div', { class: 'overview' }, h('section', { class: 'card' }, ringPicture()), charts()),
    nodeTable(),
    recentEvents(),
  ]
}

/** What is being repaired, and which nodes are slow. */
function repairText() {
  const health = state.health ?? {}
  const latest = state.seconds.at(-1) ?? {}
  const sentences = [...healthAdvice(), health.ring_message].filter(Boolean)

  if (latest.hints_pending) {
    const hints = plural(latest.hints_pending, 'hint')
    if (health.down?.length) {
      sentences.push(`Hinted handoff: ${hints} pending for ${list(health.down)}.`)
    } else {
      sentences.push(`Hinted handoff: delivering ${hints}.`)
    }
  }
  const divergent = state.cluster.divergent_partitions
  if (divergent) {
    sentences.push(`Anti-entropy repair is pending for ${plural(divergent, 'partition')}.`)
  }

  // During a ring change, the recovering partitions are those of a joining node.
  if (latest.recovering && state.ring?.phase === 'stable') {
    const partitions = plural(latest.recovering, 'partition')
    sentences.push(`Recovering ${partitions} from other replicas after data loss.`)
  }
  if (health.catching_up?.length) {
    sentences.push(`Reads with r=1 avoid ${list(health.catching_up)} until repair has finished.`)
  }
  for (const name of health.slow ?? []) sentences.push(`${name} is slower than the others.`)
  return sentences.join(' ') || 'No repairs pending.'
}

function backupText() {
  const ended = state.cluster.last_backup
  if (!ended) return null
  return ` The last backup is ${age((nodeTime() - Date.parse(ended)) / 1000)} old.`
}

function warningsCard() {
  // Read-only mode has its own card.
  const warnings = state.health?.warnings.filter((warning) => warning.code !== 'read_only') ?? []
  if (warnings.length === 0) return null
  return h('section', { class: 'card' },
    h('h2', { class: 'warn' }, plural(warnings.length, 'warning')),
    warnings.map((warning) =>
      h('p', {},
        isAboutBackups(warning) ? h('a', { href: '#/backups' }, warning.message) : warning.message,
      ),
    ),
  )
}

function readOnlyCard() {
  return h('section', { class: 'card' },
    h('h2', { class: 'warn' }, 'The cluster is read-only'),
    h('p', {}, state.readOnlyReason),
  )
}

function charts() {
  const points = state[resolution]
  const to = points.at(-1)?.t ?? nodeTime()
  const shortestRangeMs = resolution === 'minutes' ? 3_600_000 : 120_000
  const from = Math.min(points[0]?.t ?? to, to - shortestRangeMs)
  const common = { points, from, to, events: state.events, incidents: state.incidents }

  function chooseResolution(chosen) {
    resolution = chosen
  }
  return h('div', { class: 'charts' },
    h('div', { class: 'choice', role: 'group', 'aria-label': 'Time range' },
      choiceButtons(timeRanges, resolution, chooseResolution),
    ),
    chart({ ...common, title: 'Requests per second', lines: requestLines, unit: count, least: 10 }),
    chart({
      ...common,
      title: 'Latency (p99)',
      lines: latencyLines,
      unit: latency,
      scale: 'log',
      least: 0.1,
    }),
  )
}

// Columns with the class "wide" are hidden on phones.
const metricColumns = [
  { title: 'Reads / s', class: 'number', cell: (metrics) => count(metrics.reads) },
  { title: 'Writes / s', class: 'number', cell: (metrics) => count(metrics.writes) },
  { title: 'Read p99', class: 'number wide', cell: (metrics) => latency(metrics.read_p99_ms) },
  { title: 'Write p99', class: 'number wide', cell: (metrics) => latency(metrics.write_p99_ms) },
  { title: 'Keys', class: 'number wide', cell: (metrics) => count(metrics.keys) },
  { title: 'Data', class: 'number wide', cell: (metrics) => bytes(metrics.disk_bytes) },
  { title: 'Disk used', class: 'disk wide', cell: (metrics) => diskGauge(metrics.disk_used ?? 0) },
]
const columns = [
  { title: 'Node' },
  { title: 'State' },
  ...metricColumns,
  { title: 'Version', class: 'wide' },
]

function nodeTable() {
  const { members, regions } = state.cluster
  // A region that is not in the ring yet is known only from its nodes.
  const regionNames = new Set([
    ...regions.map((region) => region.name),
    ...members.map((member) => member.region),
  ])
  const groups = [...regionNames].map((name) =>
    h('tbody', { key: name },
      regionNames.size > 1 && regionRow(name),
      members.filter((member) => member.region === name).map(nodeRow),
    ),
  )
  const headings = columns.map((column) =>
    h('th', { scope: 'col', class: column.class }, column.title),
  )

  return h('section', { class: 'card table' },
    h('table', {},
      h('caption', { class: 'unseen' }, 'Nodes, with their metrics for the last ten seconds'),
      h('thead', {}, h('tr', {}, headings)),
      groups,
    ),
  )
}

function nodeRow(member) {
  const metrics = !isDown(member) && state.nodes.get(member.name)?.now
  const props = {
    key: member.id,
    class: isHighlighted(member.name) && 'picked',
    ...highlightOnHover(member.name),
  }
  return h('tr', props,
    h('th', { scope: 'row' },
      nodeLink(member),
      h('span', { class: 'soft wide' }, ` ${member.http}`),
    ),
    h('td', {}, memberBadge(member)),
    metricColumns.map((column) =>
      h('td', { class: column.class }, metrics ? column.cell(metrics) : '–'),
    ),
    h('td', { class: 'soft wide' }, member.version || '–'),
  )
}

/** A link to the page of a node. It uses the ID while a replacement has the same name. */
export function nodeLink({ name, id }) {
  const isUnique = state.cluster.members.filter((member) => member.name === name).length === 1
  const href = `#/nodes/${encodeURIComponent(isUnique ? name : id)}`
  return [nodeDot(name), h('a', { class: 'node-link', href }, name)]
}

function diskGauge(usedFraction) {
  const percent = Math.round(100 * usedFraction)
  const bar = h('span', { class: usedFraction > 0.9 && 'bad', style: { width: `${percent}%` } })
  return [h('span', { class: 'fill' }, bar), `${percent} %`]
}

function regionRow(name) {
  const heading = h('th', { scope: 'rowgroup', colspan: columns.length },
    `Region ${name}`,
    regionStatus(name),
  )
  return h('tr', { class: 'region' }, heading)
}

/** A region's role, how many of its nodes are up, and its replication lag. */
function regionStatus(name) {
  const { members, regions } = state.cluster
  const region = regions.find((candidate) => candidate.name === name)
  if (!region) return h('span', { class: 'soft' }, 'not in the ring yet')

  const owners = members.filter((m) => m.region === name && !['none', 'joining'].includes(m.state))
  const upCount = owners.filter((member) => !isDown(member)).length
  const receivesWrites = regions.some((other) => other !== region && other.role === 'primary')
  return [
    h('span', { class: 'soft' }, region.role === 'primary' ? 'primary' : 'read replica'),
    upCount
      ? h('span', { class: 'soft' }, `${upCount} of ${region.members} up`)
      : h('span', { class: 'bad' }, 'unreachable'),
    receivesWrites &&
      h('span', { class: region.lag_s > highLagSeconds ? 'warn' : 'soft' },
        `lag ${lagText(region.lag_s)}`,
      ),
  ]
}

function lagText(seconds) {
  if (seconds === null) return 'unknown'
  if (seconds < 10) return latency(Math.max(1, 1000 * seconds))
  return duration(seconds)
}

function recentEvents() {
  const events = groupStartEvents(state.events).slice(0, 5)
  return h('section', { class: 'card' },
    h('h2', {}, 'Recent events'),
    events.length === 0 && h('p', { class: 'soft' }, 'No events yet.'),
    h('ol', { class: 'events short' }, events.map(eventItem)),
    unreachableNodeNotes(),
    h('p', {}, h('a', { href: '#/events' }, 'All events')),
  )
}

/** Says whose events are missing. Only a node itself knows some of them, such as its start. */
export function unreachableNodeNotes() {
  return Object.entries(state.unreachableNodes).map(([name, reason]) =>
    h('p', { class: 'soft', title: reason },
      `${name} is ${unreachableText(name)}, so some of its events may be missing.`,
    ),
  )
}

function eventItem(event) {
  const ageSeconds = Math.max(0, nodeTime() - event.t) / 1000
  const when = ageSeconds < 60 ? `${duration(ageSeconds)} ago` : hour(event.t)
  return h('li', { key: event.at + event.text, class: event.severity },
    h('time', { datetime: event.at }, when),
    h('span', {}, event.text),
  )
}
