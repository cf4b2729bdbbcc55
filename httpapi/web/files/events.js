// The Events page: the cluster's event log, with a summary of recent incidents.

import { get, nodeTime } from './api.js'
import { chart } from './chart.js'
import { requestLines, unreachableNodeNotes } from './cluster.js'
import { h, redraw } from './dom.js'
import { count, date, duration, list, plural, sentence, time } from './format.js'
import { healthTitle } from './health.js'
import { groupStartEvents } from './start_events.js'
import { currentHealth, maxEvents, state, withTimes } from './state.js'
import { choiceButtons, headline, nodeDot } from './widgets.js'

const hourMs = 3_600_000
const dayMs = 24 * hourMs
const timeRanges = [
  ['1 hour', hourMs],
  ['24 hours', dayMs],
  ['7 days', 7 * dayMs],
  ['All', Infinity],
]

// For each kind of event that starts an incident, the kind that ends it.
const resolvingKinds = {
  node_down: 'node_up',
  node_stopped: 'node_up',
  disk_full: 'disk_has_room',
  data_lost: 'data_restored',
}

let rangeMs = dayMs
let showsOnlyProblems = false
let olderEvents = null // more than state.js keeps, once the user has asked for them
let olderEventsProblem = null

export function page() {
  const known = knownEvents()
  const inRange = known.filter((event) => event.t >= nodeTime() - rangeMs)
  const shown = inRange.filter((event) => !showsOnlyProblems || event.severity !== 'info')
  const mayHaveOlder = !olderEvents && state.events.length >= maxEvents
  return [
    headline(summary(known, inRange), impactText(inRange)),
    filters(),
    state.minutes.length > 1 && requestChart(known),
    h('section', { class: 'card' },
      groupByDay(groupStartEvents(shown)).map(daySection),
      shown.length === 0 && h('p', { class: 'soft' }, 'No events in this period.'),
      mayHaveOlder && h('button', { onclick: loadOlderEvents }, 'Show older events'),
      olderEventsProblem &&
        h('p', { class: 'bad', role: 'alert' }, sentence(olderEventsProblem.message)),
      unreachableNodeNotes(),
    ),
  ]
}

async function loadOlderEvents() {
  olderEventsProblem = null
  try {
    const { events } = await get('/v1/events?limit=1000')
    olderEvents = withTimes(events)
  } catch (problem) {
    olderEventsProblem = problem
  }
  redraw()
}

/** The polled and the older events without duplicates, newest first. */
function knownEvents() {
  const unique = new Map()
  for (const event of [...(olderEvents ?? []), ...state.events]) {
    unique.set(event.at + event.kind + event.node, event)
  }
  return [...unique.values()].sort((a, b) => b.t - a.t)
}

function filters() {
  function chooseRange(chosen) {
    rangeMs = chosen
  }

  function toggleProblems(event) {
    showsOnlyProblems = event.target.checked
    redraw()
  }
  const checkbox = h('input', {
    type: 'checkbox',
    checked: showsOnlyProblems,
    onchange: toggleProblems,
  })
  return h('div', { class: 'choice', role: 'group', 'aria-label': 'Time range' },
    choiceButtons(timeRanges, rangeMs, chooseRange),
    h('label', {}, checkbox, ' problems only'),
  )
}

function requestChart(events) {
  const points = state.minutes
  const to = points.at(-1).t
  const earliest = Math.min(points[0].t, to - hourMs)
  const from = Math.max(earliest, to - rangeMs)
  const options = { title: 'Requests per second', lines: requestLines, unit: count, least: 10 }
  return h('div', { class: 'charts one' }, chart({ ...options, points, from, to, events }))
}

function summary(known, inRange) {
  if (!currentHealth()) return healthTitle()
  const nodes = nodesWithOpenIncidents(known)
  if (nodes.length > 0) {
    const verb = nodes.length > 1 ? 'need' : 'needs'
    return [h('span', { class: 'warn' }, 'Unresolved:'), ` ${list(nodes)} ${verb} attention.`]
  }
  if (currentHealth().status !== 'healthy') return healthTitle()
  if (inRange.some((event) => event.severity === 'warning')) {
    return [
      h('span', { class: 'good' }, 'All problems are resolved.'),
      ' The events are listed below.',
    ]
  }
  return [h('span', { class: 'good' }, 'No incidents.'), ' Nothing went wrong in this period.']
}

/** The members with an incident that no later event has ended. events are newest first. */
function nodesWithOpenIncidents(events) {
  const later = new Set()
  const open = new Set()
  for (const { kind, node } of events) {
    const resolvingKind = resolvingKinds[kind]
    const isResolved = later.has(`${resolvingKind} ${node}`) || later.has(`node_started ${node}`)
    if (resolvingKind && !isResolved) open.add(node)
    later.add(`${kind} ${node}`)
  }
  const members = state.cluster?.members ?? []
  return [...open].filter((name) => members.some((member) => member.name === name))
}

/** Which nodes were down, for how long, and how many requests failed. */
function impactText(events) {
  const ofKind = (kind) => events.filter((event) => event.kind === kind)
  const total = (kind, field) => ofKind(kind).reduce((sum, event) => sum + (event[field] ?? 0), 0)
  const names = [...new Set(ofKind('node_up').map((event) => event.node))]
  const downtime = duration(total('node_up', 'duration_s'))
  const failed = total('requests_failed', 'count')
  const delivered = total('writes_delivered', 'count')

  const sentences = []
  if (names.length === 1) sentences.push(`${names[0]} was down for ${downtime}.`)
  if (names.length > 1) sentences.push(`${list(names)} were down for ${downtime} in total.`)
  if (failed > 0) sentences.push(`${plural(failed, 'request')} failed.`)
  else if (names.length > 0) sentences.push('No request failed.')
  if (delivered > 0) {
    sentences.push(`Hinted handoff delivered ${plural(delivered, 'missed write')}.`)
  }
  const missing = Object.keys(state.unreachableNodes)
  if (sentences.length > 0 && missing.length > 0) {
    sentences.push(`These totals may lack what ${list(missing)} counted.`)
  }
  return sentences.join(' ')
}

/** A list of [day, events]. */
function groupByDay(events) {
  return [...Map.groupBy(events, (event) => date(event.t))]
}

function daySection([day, events]) {
  return h('div', { key: day },
    h('h2', { class: 'day' }, day),
    h('ol', { class: 'events' }, events.map(eventItem)),
  )
}

function eventItem(event) {
  const isCombined = Boolean(event.nodes)
  const hasWitness = !isCombined && event.seen_by.some((name) => name !== event.node)
  return h('li', { key: event.at + event.text, class: event.severity },
    h('time', { datetime: event.at }, time(event.t)),
    h('span', {}, event.node && !isCombined && nodeDot(event.node), event.text),
    h('span', { class: 'soft wide' }, hasWitness && `seen by ${list(event.seen_by)}`),
  )
}
