// The Events page: the cluster's event log, with a summary of recent incidents.

import { get, nodeTime } from './api.js'
import { chart } from './chart.js'
import { requestLines, unreachableNodeNotes } from './cluster.js'
import { h, redraw } from './dom.js'
import { compareNames, count, date, duration, list, plural, sentence, time } from './format.js'
import { healthTitle } from './health.js'
import { groupStartEvents } from './start_events.js'
import { currentHealth, isOutage, maxEvents, state, withPeriods, withTimes } from './state.js'
import { choiceButtons, headline, nodeDot } from './widgets.js'

const hourMs = 3_600_000
const dayMs = 24 * hourMs
const timeRanges = [
  ['1 hour', hourMs],
  ['24 hours', dayMs],
  ['7 days', 7 * dayMs],
  ['All', Infinity],
]

let rangeMs = dayMs
let showsOnlyProblems = false
let olderEvents = null // more than state.js keeps, once the user has asked for them
let olderIncidents = [] // those of olderEvents
let olderEventsProblem = null

export function page() {
  const known = knownEvents()
  const inRange = known.filter((event) => event.t >= nodeTime() - rangeMs)
  const incidents = knownIncidents().filter((incident) => incident.to >= nodeTime() - rangeMs)
  const shown = inRange.filter((event) => !showsOnlyProblems || event.severity !== 'info')
  const mayHaveOlder = !olderEvents && state.events.length >= maxEvents
  return [
    headline(summary(inRange, incidents), impactText(inRange, incidents)),
    filters(),
    state.minutes.length > 1 && requestChart(known, incidents),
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
    const { events, incidents } = await get('/v1/events?limit=1000')
    olderEvents = withTimes(events)
    olderIncidents = withPeriods(incidents)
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

/** The polled incidents, and older ones that are over. Only polling would notice an end. */
function knownIncidents() {
  const polledSince = state.incidents.at(-1)?.from ?? Infinity
  const older = olderIncidents.filter((incident) => incident.end && incident.from < polledSince)
  return [...state.incidents, ...older]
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

function requestChart(events, incidents) {
  const points = state.minutes
  const to = points.at(-1).t
  const earliest = Math.min(points[0].t, to - hourMs)
  const from = Math.max(earliest, to - rangeMs)
  const options = { title: 'Requests per second', lines: requestLines, unit: count, least: 10 }
  const data = { points, from, to, events, incidents }
  return h('div', { class: 'charts one' }, chart({ ...options, ...data }))
}

function summary(events, incidents) {
  if (!currentHealth()) return healthTitle()
  const nodes = nodesOf(incidents.filter((incident) => !incident.end))
  if (nodes.length > 0) {
    const verb = nodes.length > 1 ? 'need' : 'needs'
    return [h('span', { class: 'warn' }, 'Unresolved:'), ` ${list(nodes)} ${verb} attention.`]
  }
  if (currentHealth().status !== 'healthy') return healthTitle()
  const hadFailure = incidents.some((incident) => incident.kind !== 'node_stopped')
  if (hadFailure || events.some((event) => event.severity === 'warning')) {
    return [
      h('span', { class: 'good' }, 'All problems are resolved.'),
      ' The events are listed below.',
    ]
  }
  return [h('span', { class: 'good' }, 'No incidents.'), ' Nothing went wrong in this period.']
}

function nodesOf(incidents) {
  return [...new Set(incidents.map((incident) => incident.node))].sort(compareNames)
}

/** Which nodes were down, for how long, and how many requests failed. */
function impactText(events, incidents) {
  const ofKind = (kind) => events.filter((event) => event.kind === kind)
  const total = (kind, field) => ofKind(kind).reduce((sum, event) => sum + (event[field] ?? 0), 0)
  const outages = incidents.filter((incident) => isOutage(incident) && incident.end)
  const names = nodesOf(outages)
  const downtime = duration(outages.reduce((sum, { from, to }) => sum + (to - from) / 1000, 0))
  const crashed = nodesOf(incidents.filter((incident) => incident.kind === 'node_crashed'))
  const failed = total('requests_failed', 'count')
  const delivered = total('writes_delivered', 'count')

  const sentences = []
  if (crashed.length > 0) sentences.push(`${list(crashed)} restarted after a crash.`)
  if (names.length === 1) sentences.push(`${names[0]} was down for ${downtime}.`)
  if (names.length > 1) sentences.push(`${list(names)} were down for ${downtime} in total.`)
  if (failed > 0) sentences.push(`${plural(failed, 'request')} failed.`)
  else if (names.length > 0 && crashed.length === 0) sentences.push('No request failed.')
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
