// Line charts over time. The SVG stretches to the available width. Labels are HTML elements on top
// of it, so that they are not stretched.

import { h, redraw } from './dom.js'
import { hour, time } from './format.js'

// The coordinate system of the SVG.
const width = 1000
const height = 100
const topMargin = 6

// The bands that mark periods, by CSS class.
const bandLabels = {
  outage: 'node down',
  stopped: 'node stopped',
  incomplete: 'incomplete: lacks nodes that have since restarted or gone',
}
const bandOfIncident = { node_down: 'outage', node_crashed: 'outage', node_stopped: 'stopped' }

// Where the pointer is, as a fraction of the width, or null. All charts show the same moment.
let pointerFraction = null

/**
 * Returns a card with a chart.
 *
 *   title     also identifies the chart on its page
 *   points    oldest first; each has t, its time in milliseconds
 *   lines     a list of { name, key, kind }: key is the field of the points to draw, and kind is
 *             'first', 'second', or 'bad' for a line that is drawn only where it is not zero
 *   unit      formats a value
 *   from, to  the time range in milliseconds
 *   scale     'linear', or 'log', on which zero means that there is no value
 *   least     the lowest top of a linear scale, or the bottom of a log scale (a power of ten)
 *   events    cluster events to mark, newest first
 *   incidents periods to mark; see withPeriods in state.js
 */
export function chart(options) {
  const { title, points, lines, unit, from, to, scale = 'linear', least } = options
  const { events = [], incidents = [] } = options
  const visible = points.filter((point) => point.t > from - 60_000 && point.t <= to)
  const highest = Math.max(0, ...lines.map((line) => maximum(visible, line)))
  const axis = scale === 'log' ? logAxis(highest, least) : linearAxis(highest, least)
  const plot = {
    points: visible,
    from,
    to,
    isLog: scale === 'log',
    intervalMs: points.length > 1 ? points.at(-1).t - points.at(-2).t : 1000,
    x: (t) => round(((t - from) / (to - from)) * width),
    y: (value) => round(height - axis.fraction(value) * (height - topMargin)),
  }
  const outages = clip(plot, outagePeriods(incidents))
  const gaps = clip(plot, incompletePeriods(plot))
  const pointed = pointedAt(plot)
  const shown = pointed ?? visible.at(-1)

  const legendEntry = (line) =>
    h('li', { class: `line ${line.kind}` },
      `${line.name} `,
      h('b', {}, unit(shown?.[line.key] ?? 0)),
    )
  const picture = h(
    'svg',
    {
      viewBox: `0 0 ${width} ${height}`,
      preserveAspectRatio: 'none',
      role: 'img',
      'aria-label': describe(title, visible, lines, unit),
    },
    outages.map((outage) => outageBand(plot, outage)),
    gridLines(plot, axis.ticks),
    lines.map((line) => h('path', { class: `line ${line.kind}`, d: linePath(plot, line) })),
    pointed && h('path', { class: 'pointer', d: `M${plot.x(pointed.t)} 0V${height}` }),
  )

  return h('section', { key: title, class: 'card chart' },
    h('h2', {}, title, pointed && h('span', { class: 'soft' }, ` at ${time(pointed.t)}`)),
    h('ul', { class: 'legend' }, lines.map(legendEntry)),
    h('div', { class: 'plot', onpointermove: movePointer, onpointerleave: removePointer },
      picture,
      gaps.map((gap) => incompleteBand(plot, gap)),
      valueLabels(plot, axis.ticks, unit),
      eventMarks(plot, events),
    ),
    timeLabels(plot),
    bandLegend([...outages, ...gaps]),
  )
}

function round(coordinate) {
  return Math.round(coordinate * 10) / 10
}

function percent(coordinate, extent) {
  return `${(100 * coordinate) / extent}%`
}

function maximum(points, line) {
  return points.reduce((highest, point) => Math.max(highest, point[line.key] ?? 0), 0)
}

// An axis has the values of its grid lines, and maps a value to a fraction of the height.

/** An axis from zero to a round number: 1, 2 or 5 times a power of ten. */
function linearAxis(highest, least) {
  const needed = Math.max(highest, least)
  const magnitude = 10 ** Math.floor(Math.log10(needed))
  const top = magnitude * [1, 2, 5, 10].find((factor) => factor * magnitude >= needed * 0.999)
  return { ticks: [top, top / 2], fraction: (value) => value / top }
}

/** An axis of at least three powers of ten, for latencies. */
function logAxis(highest, least) {
  const bottom = Math.log10(least)
  const needed = Math.ceil(Math.log10(Math.max(highest, 1)) - 1e-9)
  const top = Math.max(needed, bottom + 3)

  const ticks = []
  const stride = top - bottom < 5 ? 1 : 2
  for (let exponent = top; exponent > bottom; exponent -= stride) ticks.push(10 ** exponent)
  const fraction = (value) => (Math.log10(Math.max(value, least)) - bottom) / (top - bottom)
  return { ticks, fraction }
}

function movePointer(event) {
  const box = event.currentTarget.getBoundingClientRect()
  pointerFraction = Math.min(1, Math.max(0, (event.clientX - box.left) / box.width))
  redraw()
}

function removePointer() {
  pointerFraction = null
  redraw()
}

/** The point that is nearest to the pointer, or null. */
function pointedAt({ points, from, to }) {
  if (pointerFraction === null || points.length === 0) return null
  const target = from + pointerFraction * (to - from)
  const distance = (point) => Math.abs(point.t - target)
  return points.reduce((nearest, point) => (distance(point) < distance(nearest) ? point : nearest))
}

/** The SVG path of a line, with gaps where points are missing. */
function linePath(plot, { key, kind }) {
  const { points } = plot
  // Latencies exist only for moments with requests, so their line bridges longer gaps.
  const maxGapMs = (plot.isLog ? 15 : 2.5) * plot.intervalMs
  let path = ''
  let previousTime = -Infinity
  for (const [index, point] of points.entries()) {
    const value = point[key] ?? 0
    const isNearNonZero = value || points[index - 1]?.[key] || points[index + 1]?.[key]
    if (kind === 'bad' && !isNearNonZero) continue
    if (plot.isLog && !value) continue

    const command = point.t - previousTime > maxGapMs ? 'M' : 'L'
    path += `${command}${plot.x(point.t)} ${plot.y(value)}`
    previousTime = point.t
  }
  return path
}

function gridLines(plot, ticks) {
  const levels = [...ticks.map(plot.y), height]
  return h('path', { class: 'grid', d: levels.map((y) => `M0 ${y}H${width}`).join('') })
}

function valueLabels(plot, ticks, unit) {
  return ticks.map((value) => {
    const style = { top: percent(plot.y(value), height) }
    return h('span', { class: 'step', 'aria-hidden': 'true', style }, unit(value))
  })
}

function outagePeriods(incidents) {
  const periods = incidents.map(({ kind, from, to }) => ({ band: bandOfIncident[kind], from, to }))
  return periods.filter((period) => period.band)
}

/** The runs of points that lack the share of some nodes. */
function incompletePeriods({ points, intervalMs }) {
  const periods = []
  for (const [index, point] of points.entries()) {
    if (!point.incomplete) continue
    if (points[index - 1]?.incomplete) periods.at(-1).to = point.t
    else periods.push({ band: 'incomplete', from: point.t - intervalMs, to: point.t })
  }
  return periods
}

/** The parts of periods that are within the time range. */
function clip({ from, to }, periods) {
  const visible = periods.filter((period) => period.to > from && period.from < to)
  return visible.map((period) => ({
    ...period,
    from: Math.max(period.from, from),
    to: Math.min(period.to, to),
  }))
}

function outageBand(plot, { band, from, to }) {
  const bandWidth = Math.max(3, plot.x(to) - plot.x(from))
  return h('rect', { class: band, x: plot.x(from), y: 0, width: bandWidth, height })
}

/** Hatching on top of the lines. It is not in the SVG, which would distort it. */
function incompleteBand(plot, { band, from, to }) {
  const left = percent(plot.x(from), width)
  const right = percent(width - plot.x(to), width)
  return h('span', { class: band, style: { left, right } })
}

/** Explains the bands that the chart has. */
function bandLegend(periods) {
  const used = new Set(periods.map((period) => period.band))
  const bands = Object.keys(bandLabels).filter((band) => used.has(band))
  const entries = bands.map((band) => h('li', { class: band }, bandLabels[band]))
  return entries.length > 0 && h('ul', { class: 'legend bands' }, entries)
}

function eventMarks(plot, events) {
  const visible = events.filter((event) => event.t > plot.from && event.t <= plot.to)
  return visible.map((event) => {
    const label = `${time(event.t)} ${event.text}`
    return h('a', {
      key: event.at + event.text,
      class: `mark ${event.severity}`,
      href: '#/events',
      title: label,
      'aria-label': label,
      style: { left: percent(plot.x(event.t), width) },
    })
  })
}

function timeLabels(plot) {
  const label = (t) => h('span', { style: { left: percent(plot.x(t), width) } }, hour(t))
  return h('div', { class: 'times', 'aria-hidden': 'true' }, timeTicks(plot).map(label))
}

/** At most six round times in the browser's time zone, none of them close to an edge. */
function timeTicks({ from, to }) {
  const steps = [1, 2, 5, 10, 30, 60, 120, 240].map((minutes) => minutes * 60_000)
  const step = steps.find((candidate) => (to - from) / candidate <= 6) ?? steps.at(-1)
  const zoneOffset = new Date(to).getTimezoneOffset() * 60_000
  const first = Math.ceil((from - zoneOffset) / step) * step + zoneOffset

  const ticks = []
  for (let t = first; t < to - step / 4; t += step) {
    if ((t - from) / (to - from) > 0.03) ticks.push(t)
  }
  return ticks
}

/** The text for screen readers. */
function describe(title, points, lines, unit) {
  const parts = lines.map((line) => {
    const latest = points.at(-1)?.[line.key] ?? 0
    return `${line.name}: ${unit(latest)} now, at most ${unit(maximum(points, line))}`
  })
  return `${title}. ${parts.join('; ')}`
}
