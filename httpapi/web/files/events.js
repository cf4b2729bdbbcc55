// The events page: the cluster's event log, with a summary of recent incidents.

import { get, nodeTime } from './api.js'
import { chart } from './chart.js'
import { h, redraw } from './dom.js'
import { nodeColor, count, date, list, plural, duration, time } from './format.js'
import { groupStartEvents } from './start_events.js'
import { state, unreachableText } from './state.js'

const spans = [['1 hour', 3600], ['24 hours', 86_400], ['7 days', 604_800], ['All', 0]]
let back = 86_400
let problemsOnly = false
let all = null // more than state.js keeps, once somebody has asked for it

export function page() {
  const from = back ? nodeTime() - back * 1000 : 0
  const known = merge(all ?? [], state.events)
  const events = known.filter((e) => e.t >= from && (!problemsOnly || e.severity !== 'info'))
  const to = state.minutes.at(-1)?.t ?? nodeTime()
  return [
    h('div', { class: 'headline' }, h('h1', {}, summary(known, from)),
      h('p', { class: 'soft' }, impactText(known, from))),
    h('div', { class: 'choice', role: 'group', 'aria-label': 'Time range' },
      spans.map(([name, s]) => h('button', { 'aria-pressed': String(back === s),
        onclick: () => { back = s; redraw() } }, name)),
      h('label', {},
        h('input', { type: 'checkbox', checked: problemsOnly,
        onchange: (e) => { problemsOnly = e.target.checked; redraw() } }),
        ' problems only')),
    state.minutes.length > 1 && h('div', { class: 'charts one' }, chart({
      title: 'Requests per second', points: state.minutes, unit: count, least: 10, events: known,
      from: Math.max(to - (back || 86_400) * 1000, Math.min(state.minutes[0].t, to - 3_600_000)), to,
      lines: [{ name: 'reads', key: 'reads', kind: 'first' }, { name: 'writes', key: 'writes',
        kind: 'second' },
        { name: 'failed', key: 'failed', kind: 'bad' }],
    })),
    h('section', { class: 'card' }, days(groupStartEvents(events)).map(([name, of]) =>
      h('div', { key: name },
      h('h2', { class: 'day' }, name),
      h('ol', { class: 'events' }, of.map((e) => h('li', { key: e.at + e.text, class: e.severity },
        h('time', { datetime: e.at }, time(e.t)),
        h('span', {}, e.node && !e.nodes
          && h('span', { class: 'dot', style: { '--c': nodeColor(e.node) } }), e.text),
        h('span', { class: 'soft wide' }, e.seen_by.some((n) => n !== e.node) && !e.nodes
          ? 'seen by ' + list(e.seen_by) : '')))))),
    !events.length && h('p', { class: 'soft' }, 'No events in this period.'),
    !all && state.events.length >= 200 && h('button', {
      onclick: async () => {
        all = (await get('/v1/events?limit=1000')).events
        for (const e of all) e.t = Date.parse(e.at)
        redraw()
      },
    }, 'Show older events'),
    Object.entries(state.silentNodes).map(([name, why]) => h('p', { class: 'soft', title: why },
      `${name} ${unreachableText(name)}, so its events are missing.`))),
  ]
}

function merge(old, fresh) {
  const seen = new Map()
  for (const e of [...fresh, ...old]) {
    const key = e.at + e.kind + e.node
    if (!seen.has(key)) seen.set(key, e)
  }
  return [...seen.values()].sort((a, b) => b.t - a.t)
}

/** What is still wrong, or that nothing is. */
function summary(events, from) {
  const ends = { node_down: 'node_up', node_stopped: 'node_up', disk_full: 'disk_has_room',
    data_lost: 'data_restored' }
  const over = new Set(), open = new Set()
  for (const e of events) { // the newest first
    if (ends[e.kind]) {
      if (!over.has(ends[e.kind] + e.node) && !over.has('node_started' + e.node)) open.add(e.node)
    } else over.add(e.kind + e.node)
  }
  const bad = [...open].filter((n) => n !== undefined && (state.cluster?.members ?? []).some((m) =>
    m.name === n))
  if (bad.length) return [h('span', { class: 'warn' }, 'Unresolved:'),
    ` ${list(bad)} ${bad.length > 1 ? 'need' : 'needs'} attention.`]
  if (!events.some((e) => e.t >= from && e.severity === 'warning')) return [h('span', { class: 'good' },
    'No incidents.'), ' Nothing went wrong in this period.']
  return [h('span', { class: 'good' }, 'All problems are resolved.'), ' The events are listed below.']
}

/** How often nodes were away, for how long, and how many requests failed. */
function impactText(events, from) {
  const inside = events.filter((e) => e.t >= from)
  const ups = inside.filter((e) => e.kind === 'node_up')
  const failed = inside.reduce((sum, e) => sum + (e.kind === 'requests_failed' ? e.count : 0), 0)
  const late = inside.reduce((sum, e) => sum + (e.kind === 'writes_delivered' ? e.count : 0), 0)
  const parts = []
  if (ups.length) {
    const names = [...new Set(ups.map((e) => e.node))]
    const away = duration(ups.reduce((s, e) => s + (e.duration_s ?? 0), 0))
    parts.push(names.length > 1 ? `${list(names)} were down for ${away} in total.`
      : `${names[0]} was down for ${away}.`)
  }
  if (ups.length || failed) parts.push(failed ? `${plural(failed, 'request')} failed.`
    : 'No request failed.')
  if (late) parts.push(`Hinted handoff delivered ${plural(late, 'missed write')}.`)
  return parts.join(' ')
}

function days(events) {
  const out = new Map()
  for (const e of events) {
    const name = date(e.t)
    if (!out.has(name)) out.set(name, [])
    out.get(name).push(e)
  }
  return [...out]
}
