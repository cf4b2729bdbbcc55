// The cluster state that all pages share. One loop polls the node while the tab is visible.

import { get, nodeTime, Problem } from './api.js'
import { redraw } from './dom.js'
import { assignNodeColors, hour } from './format.js'
import { loadCurrentUser, mayObserve } from './session.js'

const maxSecondPoints = 600
export const maxEvents = 200
const patienceMs = 6000 // for a polling round; a node waits about a second for the others
const eventMergeWindowMs = 20_000 // mirrors mergeWindow in cluster/history

/**
 * The latest responses. Their size is bounded, however long the page stays open. Points and events
 * have an additional field t, their time in milliseconds.
 */
export const state = {
  cluster: null, // GET /v1/cluster
  ring: null, // GET /v1/cluster/ring
  health: null, // GET /v1/cluster/health; see currentHealth
  readOnlyReason: null, // set while the cluster rejects writes
  seconds: [], // points of GET /v1/history for the last ten minutes, oldest first
  minutes: [], // the same for the last day
  nodes: new Map(), // the latest metrics of each node, by name
  events: [], // newest first
  incidents: [], // newest first; see withPeriods
  unreachableNodes: {}, // the nodes whose events are missing, each with the reason
  problem: null, // why the last polling round failed
  lastResponse: 0, // when a round last succeeded, by the node's clock
}

let healthRequestedAt = 0 // of state.health, by the browser's clock; 0 if contact was lost since

/**
 * The health summary, or null if it may be out of date: the node has failed or hangs, or the tab
 * was asleep. No page may then claim that the cluster or a node is well.
 */
export function currentHealth() {
  const ageMs = Math.abs(Date.now() - healthRequestedAt)
  return ageMs < 2 * pollIntervalMs() + patienceMs ? state.health : null
}

/** The node forwards most requests to all members, so large clusters are polled less often. */
function pollIntervalMs() {
  return 2000 + 50 * (state.cluster?.members.length ?? 0)
}

/** Whether a member is down. The health summary decides, so that no page contradicts it. */
export function isDown(member) {
  const isAlive = member.health === 'alive'
  if (!state.health || member.state === 'none') return !isAlive
  if (!state.health.down.includes(member.name)) return false
  // The summary has only names, and a replacement has that of its predecessor.
  const namesakes = state.cluster.members.filter(({ name }) => name === member.name)
  return namesakes.length === 1 || !isAlive
}

/** The label of an unreachable node, with the start of the outage if it is known. */
export function unreachableText(name) {
  const last = state.incidents.find((incident) => incident.node === name && isOutage(incident))
  if (!last || last.end) return 'unreachable'
  return `unreachable since ${hour(last.from)}`
}

/** Whether an incident is a period in which a node did not run or could not be reached. */
export function isOutage(incident) {
  return incident.kind === 'node_down' || incident.kind === 'node_stopped'
}

/** The region of a node, or undefined unless the cluster has several. */
export function regionOf(name) {
  if (!state.cluster || state.cluster.regions.length < 2) return undefined
  return state.cluster.members.find((member) => member.name === name)?.region
}

let timer = 0
let nextRound = 0
let waitingSince = null // the start of the polling round in progress

export function startPolling() {
  document.addEventListener('visibilitychange', () => {
    if (document.hidden) return
    redraw() // what the page shows may be hours old
    refresh()
  })
  setInterval(checkForSilence, 1000)
  refresh()
}

/** Notices a node that hangs, long before its requests time out. */
function checkForSilence() {
  if (waitingSince !== null && Date.now() - waitingSince > patienceMs) {
    recordProblem(state.problem ?? new Problem(0, 'the node does not respond'), waitingSince)
  }
  if (!currentHealth()) redraw()
}

/** Records that a round has failed. Only a health summary from that round remains valid. */
function recordProblem(problem, roundStarted) {
  state.problem = problem
  if (healthRequestedAt < roundStarted) healthRequestedAt = 0
}

/** Requests everything now, for example after a change. */
export function refresh() {
  nextRound = 0
  return poll()
}

/** Runs one polling round, and schedules the next. */
async function poll() {
  clearTimeout(timer)
  const started = Date.now()
  const round = nextRound
  nextRound++

  waitingSince = started
  const problem = await loadRound(round)
  waitingSince = null
  if (problem) {
    recordProblem(problem, started)
  } else {
    state.problem = null
    state.lastResponse = nodeTime()
  }
  redraw()

  if (document.hidden || state.problem?.status === 401) return

  clearTimeout(timer) // a refresh may have overlapped with this round
  timer = setTimeout(poll, Math.max(200, pollIntervalMs() - (Date.now() - started)))
}

/** Sends the requests that are due in a round. Returns the first Problem, or null. */
async function loadRound(round) {
  // Grants can change at any time, and a failed round may be the first sign of it.
  if (round % 5 === 0 || state.problem || !mayObserve()) {
    try {
      await loadCurrentUser()
    } catch (problem) {
      return problem
    }
    redraw()
  }
  if (!mayObserve()) return null

  const requests = [loadSeconds()]
  const hasLostContact = Boolean(state.problem) || !currentHealth()
  if (round % 2 === 0 || !state.cluster || hasLostContact) requests.push(loadHealth(round))
  if (round % 5 === 0) requests.push(loadEvents())
  if (round % 30 === 0) requests.push(loadMinutes())
  for (const result of await Promise.allSettled(requests)) {
    if (result.status === 'rejected') return result.reason
  }
  return null
}

/** Loads the health summary and, if it has changed, the details that explain it. */
async function loadHealth(round) {
  if (round === 0 || !state.cluster) {
    await Promise.all([loadHealthSummary(), loadReadOnlyReason(), loadCluster(), loadRing()])
    return
  }

  const previous = JSON.stringify(state.health)
  const requests = [loadHealthSummary(), loadReadOnlyReason()]
  // The lag of regions changes without a change of the health summary.
  if (state.cluster?.regions.length > 1) requests.push(loadCluster())
  await Promise.all(requests)

  if (JSON.stringify(state.health) !== previous || round % 10 === 0) {
    await Promise.all([loadCluster(), loadRing(), loadEvents()])
  }
}

async function loadHealthSummary() {
  const requestedAt = Date.now()
  state.health = await get('/v1/cluster/health')
  healthRequestedAt = requestedAt
  redraw()
}

async function loadReadOnlyReason() {
  const { reason } = await get('/v1/cluster/read-only')
  state.readOnlyReason = reason
}

async function loadCluster() {
  const cluster = await get('/v1/cluster')
  assignNodeColors(cluster.members.map((member) => member.name))
  state.cluster = cluster
  redraw() // the first paint does not wait for the slower requests
}

async function loadRing() {
  try {
    state.ring = await get('/v1/cluster/ring')
  } catch (problem) {
    // 503 means that no ring has formed yet, which the health summary reports.
    if (problem.status !== 503) throw problem
  }
}

async function loadEvents() {
  const { events, incidents, unreachable = {} } = await get(`/v1/events?limit=${maxEvents}`)
  // Keep what unreachable nodes have contributed to, or the past would change during an outage.
  const kept = state.events.filter((event) => event.seen_by.some((name) => name in unreachable))
  const fresh = withTimes(events)
  for (const event of [...kept].reverse()) {
    const index = fresh.findLastIndex((report) => isReportOf(event, report))
    if (index >= 0) fresh.splice(index, 1)
  }
  const all = [...fresh, ...kept]
  state.events = all.sort((a, b) => b.t - a.t).slice(0, maxEvents)
  state.incidents = withPeriods(incidents)
  state.unreachableNodes = unreachable
}

/** Whether report is an event as only some of its witnesses describe it. */
function isReportOf(event, report) {
  const clockToleranceMs = 2000
  const delayMs = report.t - event.t // an event has the time of its first witness
  const subject = ['kind', 'node', 'ring', 'user', 'action']
  if (delayMs < -clockToleranceMs || delayMs > eventMergeWindowMs) return false
  if (subject.some((field) => event[field] !== report[field])) return false
  return report.seen_by.some((name) => event.seen_by.includes(name))
}

async function loadMinutes() {
  const history = await get('/v1/history?step=minute')
  state.minutes = withTimes(history.points)
}

/** Loads the points since the previous round. */
async function loadSeconds() {
  // Request the last few seconds again, because a slow node may have been missing from them.
  const overlapSeconds = 5
  const lastTime = state.seconds.at(-1)?.t ?? 0
  const spanSeconds = Math.ceil((nodeTime() - lastTime) / 1000) + overlapSeconds
  const isIncremental = spanSeconds > 0 && spanSeconds < maxSecondPoints // a clock may be set back
  const history = await get(isIncremental ? `/v1/history?span=${spanSeconds}s` : '/v1/history')

  const points = withTimes(history.points)
  const firstTime = points[0]?.t ?? Infinity
  const older = state.seconds.filter((point) => point.t < firstTime)
  state.seconds = [...older, ...points].slice(-maxSecondPoints)
  state.nodes = new Map(history.nodes.map((node) => [node.node, node]))
}

/** Adds the field t to points or events. */
export function withTimes(items) {
  return items.map((item) => ({ ...item, t: Date.parse(item.at) }))
}

/** Adds the fields from and to, in milliseconds, to incidents. One that lasts ends at Infinity. */
export function withPeriods(incidents) {
  return incidents.map((incident) => ({
    ...incident,
    from: Date.parse(incident.start),
    to: incident.end ? Date.parse(incident.end) : Infinity,
  }))
}
