// The Consistency page: what weaker consistency levels would save and risk in a bucket, and the
// staleness and replication lag of the cluster over time. #/consistency/carts selects a bucket.

import { get, nodeTime } from './api.js'
import { chart } from './chart.js'
import { h, redraw } from './dom.js'
import { count, latency, plural, sentence } from './format.js'
import { viewState } from './router.js'
import { regionOf, state } from './state.js'
import { choiceButtons, copyButton, headline, loading, nodeDot } from './widgets.js'

const refreshMs = 10_000
const timeRanges = [['10 minutes', 'seconds'], ['24 hours', 'minutes']]

let resolution = 'seconds' // the field of state that the charts show

export function apiPath(route) {
  return route.path[0] ? `/v1/advice?bucket=${route.path[0]}` : '/v1/advice'
}

export function page(route) {
  const view = viewState('consistency', () => ({ advice: null, problem: null, requestedAt: 0 }))
  // The page is drawn after every polling round, so it needs no timer of its own.
  if (Date.now() - view.requestedAt > refreshMs) load(view, route)

  return [
    headline(
      'Consistency',
      'What weaker levels would save and risk, estimated from the requests of the last five to ten minutes.',
    ),
    adviceSection(view, route),
    state.cluster && [charts(), nodeTable()],
  ]
}

/** Loads the busiest buckets, and the selected one if it is not among them. */
async function load(view, route) {
  view.requestedAt = Date.now()
  try {
    const advice = await get('/v1/advice')
    if (route.path[0] && !selectedBucket(advice, route)) {
      const { buckets } = await get(apiPath(route))
      advice.buckets.push(...buckets)
    }
    view.advice = advice
    view.problem = null
  } catch (problem) {
    view.problem = problem
  }
  redraw()
}

function selectedBucket(advice, route) {
  if (!route.path[0]) return advice.buckets[0]
  // Of the characters in a bucket name, only this one is ever percent-encoded.
  const name = route.path[0].replace(/%7E/i, '~')
  return advice.buckets.find((bucket) => bucket.bucket === name)
}

/** A share from 0 to 1, with about two digits: 35 %, 2.5 %, 0.04 %. */
function percent(share) {
  return `${Number((100 * share).toPrecision(share < 0.995 ? 2 : 3))} %`
}

function adviceSection({ advice, problem }, route) {
  if (problem) {
    return h('section', { class: 'card' },
      h('p', { class: 'bad', role: 'alert' }, sentence(problem.message)),
    )
  }
  if (!advice) return loading()

  const notes = (advice.notes ?? []).map((note) => h('p', { class: 'warn' }, note))
  const selected = selectedBucket(advice, route)
  if (!selected) {
    return h('section', { class: 'card' },
      h('h2', {}, 'No samples'),
      h('p', { class: 'soft' },
        'There were no recent requests to any bucket that you may read in full. Access to a prefix is not enough, because the figures cover all keys.',
      ),
      notes,
    )
  }

  const largest = {
    saving: Math.max(...selected.choices.flatMap(savings).map(([, milliseconds]) => milliseconds)),
    // A scale of at least 10 % keeps a tiny share from looking alarming.
    staleShare: Math.max(0.1, ...selected.choices.map((choice) => choice.stale_share ?? 0)),
  }
  return h('section', { class: 'card' },
    bucketLinks(advice, selected),
    h('p', { class: 'soft' }, `Defaults: r=${selected.r}, w=${selected.w}, dw=${selected.dw}`),
    notes,
    h('ol', { class: 'advice' }, selected.choices.map((choice) => choiceItem(choice, largest))),
  )
}

function bucketLinks(advice, selected) {
  const link = (bucket) =>
    h('a',
      {
        key: bucket.bucket,
        href: `#/consistency/${bucket.bucket}`,
        'aria-current': bucket === selected && 'true',
      },
      bucket.bucket,
    )
  return [
    h('nav', { class: 'advice-buckets', 'aria-label': 'Buckets' }, advice.buckets.map(link)),
    advice.more_buckets > 0 &&
      h('p', { class: 'soft' },
        `Not shown: ${plural(advice.more_buckets, 'bucket')} with fewer requests. Add /NAME to the address to see one.`,
      ),
  ]
}

/** The savings that a choice has figures for, as [label, milliseconds]. */
function savings(choice) {
  const all = [['Reads save', choice.read_saving_ms], ['Writes save', choice.write_saving_ms]]
  return all.filter(([, milliseconds]) => milliseconds !== undefined)
}

function choiceItem(choice, largest) {
  const applies = choice.state !== 'not_applicable'
  const savingBar = ([label, milliseconds]) =>
    bar(label, milliseconds ? latency(milliseconds) : 'nothing', milliseconds / largest.saving, 'good')

  return h('li', { key: choice.choice },
    h('div', {},
      h('h2', {}, h('code', {}, choice.choice), choice.in_use && h('span', { class: 'good' }, ' in use')),
      applies &&
        h('p', { class: 'soft' },
          `Tolerates ${plural(choice.tolerated_failures, 'failed node')} (now ${choice.tolerated_now})`,
        ),
    ),
    h('div', {},
      savings(choice).map(savingBar),
      choice.stale_share !== undefined &&
        bar('Stale reads', percent(choice.stale_share), choice.stale_share / largest.staleShare, 'warn'),
      h('p', { class: choice.state !== 'measured' && 'soft' }, choice.summary),
      applies && h('p', { class: 'soft' }, choice.consequences.join(' ')),
      choice.request && h('p', {}, h('code', {}, choice.request)),
      choice.command && h('p', {}, h('code', {}, choice.command), ' ', copyButton(choice.command)),
    ),
  )
}

/** One bar of the chart. fraction is its length, from 0 to 1. */
function bar(label, value, fraction, tone) {
  const style = { width: `${100 * (fraction || 0)}%` }
  return h('div', { class: 'advice-bar' },
    h('span', { class: 'soft' }, label),
    h('span', { class: 'track', 'aria-hidden': 'true' }, h('span', { class: tone, style })),
    h('b', {}, value),
  )
}

function charts() {
  const points = state[resolution]
  const to = points.at(-1)?.t ?? nodeTime()
  const shortestRangeMs = resolution === 'minutes' ? 3_600_000 : 120_000
  const from = Math.min(points[0]?.t ?? to, to - shortestRangeMs)
  const common = { from, to, events: state.events, incidents: state.incidents }
  const sampled = points.filter((point) => point.samples) // elsewhere the share is unknown

  function chooseResolution(chosen) {
    resolution = chosen
  }
  return h('div', { class: 'charts one' },
    h('div', { class: 'choice', role: 'group', 'aria-label': 'Time range' },
      choiceButtons(timeRanges, resolution, chooseResolution),
    ),
    chart({
      ...common,
      title: 'Stale reads at r=one',
      points: sampled,
      lines: sampled.length > 0 ? [{ name: 'all buckets', key: 'stale_share', kind: 'first' }] : [],
      unit: percent,
      least: 0.01,
    }),
    chart({
      ...common,
      title: 'Replication lag',
      points,
      lines: [{ name: 'slowest live node', key: 'lag_ms', kind: 'second' }],
      unit: latency,
      scale: 'log',
      least: 0.1,
    }),
  )
}

function nodeTable() {
  const headings = ['Lag', 'Stale reads', 'Samples'].map((title) =>
    h('th', { scope: 'col', class: 'number' }, title),
  )
  return h('section', { class: 'card table' },
    h('table', {},
      h('caption', { class: 'unseen' }, 'Replication lag and staleness in the last ten seconds'),
      h('thead', {}, h('tr', {}, h('th', { scope: 'col' }, 'Last 10 s'), headings)),
      h('tbody', {}, [...state.nodes.values()].map(nodeRow)),
    ),
  )
}

function nodeRow({ node, id, lag_ms: lagMs, now }) {
  const region = regionOf(node)
  return h('tr', { key: id },
    h('th', { scope: 'row' }, nodeDot(node), node, region && h('span', { class: 'soft' }, ` ${region}`)),
    h('td', { class: 'number' }, latency(lagMs)),
    h('td', { class: 'number' }, now?.samples ? percent(now.stale_share ?? 0) : '–'),
    h('td', { class: 'number' }, count(now?.samples)),
  )
}
