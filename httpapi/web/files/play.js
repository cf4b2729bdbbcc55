// The Play page writes and reads at the chosen consistency levels, injects faults, and shows which
// replicas served each request. Only "rondo dev" serves it, because only it controls its nodes.

import { get, Problem, send } from './api.js'
import { classes, h, redraw } from './dom.js'
import { count, latency, list, nodeColor, plural } from './format.js'
import { button, select } from './forms.js'
import { route } from './router.js'
import { state } from './state.js'
import { headline, nodeDot } from './widgets.js'

const maxResults = 90
const roundMs = 500
const counterPath = '/v1/kv/play/counter'

// Options of the select controls, as [value, label].
const singleRegionLevels = [['one', '1'], ['quorum', 'quorum'], ['all', 'all']]
const multiRegionLevels = [
  ['one', '1'],
  ['local', 'local quorum'],
  ['quorum', 'quorum'],
  ['each', 'quorum in each region'],
  ['all', 'all'],
]

const levels = { w: 'quorum', dw: 'quorum', r: 'quorum' }
const totals = { writes: 0, failedWrites: 0, onOneDisk: 0, reads: 0, staleReads: 0, failedReads: 0 }

let nodes = [] // GET /play/nodes
let link = null // GET /play/link; null if there is one region
let results = [] // of the latest requests, oldest first
let faultProblem = null
let isPaused = false
let isLoopRunning = false
let requestCount = 0
let lastWritten = 0
let lastAcknowledged = 0

export function page() {
  if (!isLoopRunning) runLoop()
  const invitation = link
    ? 'Freeze or kill one, or cut the link between the regions, and watch.'
    : 'Freeze or kill one, and watch.'
  return [
    headline(
      'Try consistency levels and failures.',
      'This page writes a number and reads it back, each time through another node. ',
      invitation,
    ),
    levelsCard(),
    faultProblem && h('p', { class: 'bar bad', role: 'alert' }, faultProblem.message),
    lanesCard(),
    totalsRow(),
  ]
}

function levelsCard() {
  function togglePause() {
    isPaused = !isPaused
  }
  return h('section', { class: 'card' },
    h('div', { class: 'levels' },
      levelControl('w', 'Write level (w)'),
      levelControl('dw', 'Durability (dw)'),
      levelControl('r', 'Read level (r)'),
      button(isPaused ? 'Resume' : 'Pause', togglePause),
    ),
    h('p', { class: 'promise', 'aria-live': 'polite' },
      link ? multiRegionGuarantee() : singleRegionGuarantee(),
    ),
  )
}

function levelControl(name, label) {
  // dw cannot exceed w, so a change of one of them may change the other.
  function afterInput() {
    const ascending = ['0', 'one', 'quorum', 'all']
    if (link || ascending.indexOf(levels.dw) <= ascending.indexOf(levels.w)) return
    if (name === 'w') levels.dw = levels.w
    else levels.w = levels.dw
  }
  return h('label', {}, `${label} `, select(levels, name, levelOptions(name), { afterInput }))
}

function levelOptions(name) {
  if (name !== 'dw') return link ? multiRegionLevels : singleRegionLevels
  // With regions, dw must count the same replicas as w: see writeQuery.
  if (link) return [['0', 'none'], ['one', '1'], ['quorum', 'all']]
  return [['0', 'none'], ...singleRegionLevels]
}

function writeQuery() {
  const dw = link && levels.dw === 'quorum' ? levels.w : levels.dw
  return `w=${levels.w}&dw=${dw}`
}

const guaranteed = (text) => h('b', { class: 'good' }, text)
const notGuaranteed = (text) => h('b', { class: 'warn' }, text)

/** The consistency guarantee of the chosen levels, with the quorum arithmetic. */
function singleRegionGuarantee() {
  const n = Math.min(3, nodes.length || 3)
  const replicaCounts = { one: 1, quorum: Math.floor(n / 2) + 1, all: n }
  const w = replicaCounts[levels.w]
  const r = replicaCounts[levels.r]
  const spare = n - Math.max(w, r)
  const tolerance = spare > 0 ? `${plural(spare, 'replica')} can fail.` : 'No replica can fail.'
  if (w + r > n) {
    return [
      guaranteed('Every read sees the last write'),
      `: W + R > N (${w} + ${r} > ${n}), so the read and write quorums overlap. ${tolerance}`,
    ]
  }
  return [
    notGuaranteed('A read may miss the last write'),
    `: W + R ≤ N (${w} + ${r} ≤ ${n}), so the read and write quorums need not overlap. ${tolerance}`,
  ]
}

function regions() {
  return state.cluster?.regions ?? []
}

function isLocalLevel(level) {
  return level === 'one' || level === 'local'
}

function multiRegionGuarantee() {
  const primaryCount = regions().filter((region) => region.role === 'primary').length
  const hasReadReplica = primaryCount < regions().length

  function waitText(subject, crossesRegions) {
    if (!crossesRegions) return ` ${subject} wait for no other region.`
    if (primaryCount > 1) return ` ${subject} may wait for another region.`
    return ` ${subject} through a read replica wait for the primary region.`
  }
  return [
    multiRegionFreshness(primaryCount, hasReadReplica),
    waitText('Writes', !isLocalLevel(levels.w) || hasReadReplica),
    waitText('Reads', !isLocalLevel(levels.r)),
  ]
}

function multiRegionFreshness(primaryCount, hasReadReplica) {
  const { w, r } = levels
  if (quorumsOverlap(primaryCount)) {
    // No write waits for a read replica, which serves the local levels itself.
    if (hasReadReplica && isLocalLevel(r)) {
      return [notGuaranteed('A read in a read replica may miss the last write'), '.']
    }
    return [guaranteed('Every read sees the last write'), '.']
  }
  if (w === 'local' && r === 'local') {
    return [
      notGuaranteed('A read may miss the last write of another region'),
      ', but not that of its own primary region.',
    ]
  }
  return [notGuaranteed('A read may miss the last write'), '.']
}

function quorumsOverlap(primaryCount) {
  const chosen = [levels.w, levels.r]
  if (chosen.includes('all')) return true
  if (chosen.includes('one')) return false
  if (primaryCount === 1 || chosen.includes('each')) return true
  return chosen.every((level) => level === 'quorum')
}

const cellMeanings = [
  ['has', 'has the write on disk'],
  ['has loose', 'has it in memory'],
  ['answered', 'answered the read'],
  ['late', 'was not waited for'],
  ['silent', 'did not respond'],
]

/** A lane for each node, and one for the link wherever the next region begins. */
function lanesCard() {
  const lanes = nodes.map((node, index) => {
    const startsRegion = link && index > 0 && node.region !== nodes[index - 1].region
    return [startsRegion && linkLane(), nodeLane(node)]
  })
  const legend = cellMeanings.map(([kind, meaning]) =>
    [h('span', { class: `cell ${kind}` }), meaning],
  )
  return h('section', { class: 'card' },
    h('ul', { class: 'lanes' }, lanes, resultLane()),
    h('p', { class: 'soft key-to' }, legend),
    h('p', { class: 'last' }, results.at(-1)?.text),
  )
}

function resultLane() {
  const symbols = { good: '✓', warn: '≠', bad: '×' }
  const cell = ({ id, tone, text }) =>
    h('span', { key: id, class: `cell result ${tone}`, title: text }, symbols[tone])
  return h('li', {},
    h('span', { class: 'who soft' }, 'Result'),
    h('div', { class: 'cells' }, results.map(cell)),
  )
}

function linkLane() {
  const status = link.cut
    ? h('b', { class: 'bad' }, 'cut: the regions cannot reach each other')
    : h('span', { class: 'soft' }, `${link.round_trip_ms} ms round trip`)
  const control = link.cut
    ? button('Restore the link', () => setFault('link/restore'), { class: 'main' })
    : button('Cut the link', () => setFault('link/cut'))
  return h('li', { class: classes('region-link', link.cut && 'cut') },
    h('span', { class: 'who soft' }, 'Link'),
    h('span', { class: 'wire' }, status),
    h('span', { class: 'do' }, control),
  )
}

function nodeLane(node) {
  const isUp = node.state === 'up'
  const faultButton = (label, action, props) =>
    button(label, () => setFault(`nodes/${node.name}/${action}`), props)
  const controls = isUp
    ? [faultButton('Freeze', 'freeze'), faultButton('Kill', 'kill')]
    : faultButton('Restore', 'restore', { class: 'main' })
  return h('li', { key: node.name, class: node.state },
    h('span', { class: 'who' },
      nodeDot(node.name),
      h('b', {}, node.name),
      !isUp && h('span', { class: 'soft' }, node.state),
      node.region && h('small', { class: 'soft' }, regionText(node)),
    ),
    h('div', { class: 'cells', style: { '--c': nodeColor(node.name) } },
      results.map((result) => replicaCell(result, node.name)),
    ),
    h('span', { class: 'do' }, controls),
  )
}

function regionText(node) {
  const role = regions().find((region) => region.name === node.region)?.role
  return role === 'replica' ? `${node.region}, read replica` : node.region
}

/** What one node has contributed to a request. */
function replicaCell(result, name) {
  const replica = result.replicas?.find((candidate) => candidate.node === name)
  if (!replica) return h('span', { key: result.id, class: 'cell' })
  const title = `${name}: ${replica.ok ? latency(replica.ms) : replica.error}`
  return h('span', { key: result.id, class: `cell ${cellKind(result, replica)}`, title })
}

function cellKind(result, replica) {
  if (!replica.ok) return result.reachable.has(replica.node) ? 'late' : 'silent'
  if (!result.isWrite) return 'answered'
  return replica.durable ? 'has' : 'has loose'
}

function totalsRow() {
  const total = (number, label, tone) =>
    h('div', { class: 'card sum' },
      h('b', { class: number ? tone : 'soft' }, count(number)),
      h('span', { class: 'soft' }, label),
    )
  return h('div', { class: 'sums' },
    total(totals.writes, 'writes acknowledged', 'good'),
    total(totals.failedWrites, 'writes not acknowledged', 'warn'),
    total(totals.onOneDisk, 'writes acknowledged with only one durable replica', 'warn'),
    total(totals.reads, 'up-to-date reads', 'good'),
    total(totals.staleReads, 'stale reads', 'warn'),
    total(totals.failedReads, 'failed reads', 'bad'),
    total(state.seconds.at(-1)?.hints_pending, 'hints pending'),
  )
}

/** Injects or ends a fault, through the control port of "rondo dev". */
async function setFault(path) {
  faultProblem = null
  try {
    await send('POST', `/play/${path}`)
    await loadFaults()
  } catch (problem) {
    faultProblem = problem
  }
  redraw()
}

async function loadFaults() {
  nodes = await get('/play/nodes')
  link = await get('/play/link')
}

/** Writes and reads for as long as the page is shown. */
async function runLoop() {
  isLoopRunning = true
  while (route().page === 'play') {
    const started = Date.now()
    await runRound()
    redraw()
    const pauseMs = Math.max(60, roundMs - (Date.now() - started))
    await new Promise((resolve) => setTimeout(resolve, pauseMs))
  }
  isLoopRunning = false
}

async function runRound() {
  try {
    await loadFaults()
  } catch (error) {
    if (error instanceof Problem) return // "rondo dev" has ended, which the bar at the top reports
    throw error
  }
  if (isPaused || document.hidden) return
  await runRequest(writeCounter)
  redraw()
  await runRequest(readCounter)
}

/** Runs writeCounter or readCounter through the next node that is up, and records the result. */
async function runRequest(operation) {
  const up = nodes.filter((node) => node.state === 'up')
  if (up.length === 0) return

  // With an even number of nodes, skip one after each cycle, so that all of them get to write.
  const skipped = up.length % 2 === 0 ? Math.floor(requestCount / up.length) : 0
  const coordinator = up[(requestCount + skipped) % up.length]
  requestCount++
  const reachable = up.filter((node) => !link?.cut || node.region === coordinator.region)
  const result = {
    id: requestCount,
    reachable: new Set(reachable.map((node) => node.name)),
    ...(await operation(coordinator.name)),
  }
  results = [...results, result].slice(-maxResults)
}

/** Returns the response with its route and responders, or { problem }. */
async function requestCounter(coordinator, method, query, value) {
  const path = `/at/${coordinator}${counterPath}?${query}&receipt=full&timeout=1s`
  const started = performance.now()
  try {
    const response = await send(method, path, value)
    const { replicas } = response.receipt
    return {
      response,
      replicas,
      responders: replicas.filter((replica) => replica.ok).map((replica) => replica.node),
      via: `through ${coordinator} in ${latency(performance.now() - started)}`,
    }
  } catch (problem) {
    return { problem, replicas: problem.document.replicas }
  }
}

async function writeCounter(coordinator) {
  lastWritten++
  const outcome = await requestCounter(coordinator, 'PUT', writeQuery(), lastWritten)
  const { response, problem, replicas, responders, via } = outcome
  if (problem) {
    totals.failedWrites++
    return {
      isWrite: true,
      replicas,
      tone: 'bad',
      text: `${lastWritten} was not acknowledged: ${problem.message}`,
    }
  }

  const { durable } = response.receipt
  lastAcknowledged = lastWritten
  totals.writes++
  if (durable === 1) totals.onOneDisk++
  const verb = responders.length > 1 ? 'have' : 'has'
  const text = `Wrote ${lastWritten} ${via}: ${list(responders)} ${verb} it, ${durable} of them on disk.`
  return { isWrite: true, replicas, tone: 'good', text }
}

async function readCounter(coordinator) {
  const outcome = await requestCounter(coordinator, 'GET', `r=${levels.r}`)
  const { response, problem, replicas, responders, via } = outcome
  if (problem) {
    totals.failedReads++
    return { replicas, tone: 'bad', text: `The read failed: ${problem.message}` }
  }

  const value = Math.max(...response.values.map((sibling) => sibling.value))
  const text = `Read ${value} ${via}: ${list(responders)} answered.`
  if (value < lastAcknowledged) {
    totals.staleReads++
    return {
      replicas,
      tone: 'warn',
      text: `${text} The last write was ${lastAcknowledged}, so this is stale.`,
    }
  }
  totals.reads++
  return { replicas, tone: 'good', text: `${text} That is the latest write.` }
}
