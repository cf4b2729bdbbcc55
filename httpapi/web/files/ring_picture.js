// The ring diagram. Each sector is a partition, and each band in it is a replica in the color of
// its node. Partitions with the same owners are drawn next to each other.

import { classes, h, redraw } from './dom.js'
import { compareNames, nodeColor, plural } from './format.js'
import { isDown, regionOf, state } from './state.js'
import { nodeDot } from './widgets.js'

// In the coordinates of the SVG.
const center = 200
const innerRadius = 92
const outerRadius = 186
const bandGap = 3

let highlighted = null // a node name

// The paths of the latest ring, because those of thousands of partitions are slow to compute.
let cached = { ring: null, replicas: new Map(), transfers: new Map() }

export function isHighlighted(name) {
  return highlighted === name
}

function highlight(name) {
  highlighted = name
  redraw()
}

/** The props of an element that highlights a node while the pointer is on it. */
export function highlightOnHover(name) {
  return { onpointerenter: () => highlight(name), onpointerleave: () => highlight(null) }
}

/** The diagram with its legend. It needs state.cluster. */
export function ringPicture() {
  const { ring } = state
  const { members } = state.cluster
  if (ring && cached.ring !== ring) cached = { ring, ...ringPaths(ring) }

  const owners = members.filter((member) => member.state !== 'none')
  const dead = new Set(owners.filter(isDown).map((member) => member.name))
  const upCount = owners.filter((member) => !isDown(member)).length
  const shares = members.map((member) => `${member.name} ${shareText(member)}`)
  const description = `${upCount} of ${owners.length} nodes are up. ${shares.join(', ')}`

  return h('figure', { class: 'ring' },
    h('svg', { viewBox: '0 0 400 400', role: 'img', 'aria-label': description },
      [...cached.replicas].map(([name, path]) => replicaShape(name, path, dead.has(name))),
      [...cached.transfers].map(([name, path]) =>
        h('path', { class: 'moves', d: path, style: { '--c': nodeColor(name) } }),
      ),
      centerText(upCount, owners.length, dead),
    ),
    h('figcaption', {},
      h('div', { class: 'names' },
        members.map((member) => nodeButton(member, dead.has(member.name))),
      ),
      ring && legend(ring, dead),
    ),
  )
}

function shareText(member) {
  return `replicates ${plural(member.partitions, 'partition')}`
}

function replicaShape(name, path, isDead) {
  const isDimmed = highlighted !== null && highlighted !== name
  const props = {
    key: name,
    d: path,
    class: classes('copies', isDead && 'dead', isDimmed && 'other'),
    style: { '--c': nodeColor(name) },
    ...highlightOnHover(name),
  }
  return h('path', props, h('title', {}, name))
}

function centerText(upCount, total, dead) {
  const member = state.cluster.members.find((candidate) => candidate.name === highlighted)
  if (member) {
    return [
      h('text', { x: center, y: 205, class: classes('large', member.name.length > 8 && 'long') },
        member.name,
      ),
      h('text', { x: center, y: 228 }, shareText(member)),
    ]
  }
  return [
    h('text', { x: center, y: 205, class: 'large' }, upCount, h('tspan', {}, ` / ${total}`)),
    h('text', { x: center, y: 228 }, 'nodes up'),
    state.ring && h('text', { x: center, y: 246 }, replicationText(state.ring, dead)),
  ]
}

/** The replication factor, or the lowest number of live replicas if a node is down. */
function replicationText(ring, dead) {
  let fewest = ring.n
  for (const partition of ring.partitions) {
    fewest = Math.min(fewest, partition.owners.filter((name) => !dead.has(name)).length)
  }
  if (fewest < ring.n) return `≥ ${fewest} of ${ring.n} replicas up`
  return `${plural(ring.n, 'replica')} per key`
}

function nodeButton(member, isDead) {
  const props = {
    key: member.id,
    class: classes('name', isDead && 'dead'),
    'aria-pressed': String(isHighlighted(member.name)),
    onfocus: () => highlight(member.name),
    onblur: () => highlight(null),
    ...highlightOnHover(member.name),
  }
  return h('button', props, nodeDot(member.name), member.name)
}

function legend(ring, dead) {
  const entry = (symbol, text) => h('li', {}, h('span', { class: `symbol ${symbol}` }), text)
  return h('ul', { class: 'ring-legend soft' },
    entry(
      'around',
      `Around the ring: ${plural(ring.partitions.length, 'partition')}, grouped by owners`,
    ),
    entry('bands', 'Each circle: one replica, in the color of its node'),
    dead.size > 0 && entry('down', 'Gray: the node is down'),
    cached.transfers.size > 0 && entry('moving', 'Pulsing: moving to a new owner'),
  )
}

/** The SVG paths of each node's replicas, and of the replicas being transferred to it. */
function ringPaths(ring) {
  const partitions = ring.partitions.map(withOwnersByRegion).sort(compareByOwners)
  const bandCount = Math.max(1, ring.n)
  const bandWidth = (outerRadius - innerRadius - bandGap * (bandCount - 1)) / bandCount

  function addArc(paths, name, band, start, end) {
    const radius = innerRadius + band * (bandWidth + bandGap)
    const arc = arcPath(radius, bandWidth, start / partitions.length, end / partitions.length)
    paths.set(name, (paths.get(name) ?? '') + arc)
  }

  const replicas = new Map()
  for (let band = 0; band < bandCount; band++) {
    for (const { start, end } of runsWithSameOwners(partitions, band + 1)) {
      const owner = partitions[start].owners[band]
      if (owner) addArc(replicas, owner, band, start, end)
    }
  }

  const transfers = new Map()
  for (const [index, { owners, pending }] of partitions.entries()) {
    if (!pending) continue
    const arriving = pending.filter((name) => !owners.includes(name))
    const leaving = owners.filter((name) => !pending.includes(name))
    for (const [position, name] of arriving.entries()) {
      // A new owner is drawn on top of the one that it replaces.
      const band = position < leaving.length ? owners.indexOf(leaving[position]) : bandCount - 1
      addArc(transfers, name, band, index, index + 1)
    }
  }
  return { replicas, transfers }
}

/** A partition with the owners of each region side by side, primary regions innermost. */
function withOwnersByRegion(partition) {
  const rank = (name) => state.cluster.regions.findIndex((region) => region.name === regionOf(name))
  return { ...partition, owners: partition.owners.toSorted((a, b) => rank(a) - rank(b)) }
}

function compareByOwners(a, b) {
  for (const [index, owner] of a.owners.entries()) {
    const order = compareNames(owner, b.owners[index] ?? '')
    if (order !== 0) return order
  }
  return a.id - b.id
}

/** Splits sorted partitions into index ranges in which the first ownerCount owners are the same. */
function runsWithSameOwners(partitions, ownerCount) {
  const runs = []
  for (const [index, partition] of partitions.entries()) {
    const owners = partition.owners.slice(0, ownerCount).join('\n')
    if (runs.at(-1)?.owners === owners) runs.at(-1).end = index + 1
    else runs.push({ owners, start: index, end: index + 1 })
  }
  return runs
}

/** The SVG path of a piece of a band. start and end are fractions of a full turn. */
function arcPath(radius, bandWidth, start, end) {
  const padding = Math.min(0.0012, (end - start) / 6)
  const from = start + padding
  const to = end - padding
  const outer = radius + bandWidth
  const largeArcFlag = to - from > 0.5 ? 1 : 0
  return [
    `M${pointOnCircle(radius, from)}`,
    `A${radius} ${radius} 0 ${largeArcFlag} 1 ${pointOnCircle(radius, to)}`,
    `L${pointOnCircle(outer, to)}`,
    `A${outer} ${outer} 0 ${largeArcFlag} 0 ${pointOnCircle(outer, from)}`,
    'Z',
  ].join('')
}

function pointOnCircle(radius, turn) {
  const angle = turn * 2 * Math.PI
  const x = center + radius * Math.sin(angle)
  const y = center - radius * Math.cos(angle)
  return `${x.toFixed(2)} ${y.toFixed(2)}`
}
