// Numbers, sizes and times as people read them.

const units = ['', 'k', 'M', 'G', 'T', 'P']

/** 1394, 12.4k, 3.2M */
export function count(n) {
  n ??= 0
  if (n > 0 && n < 9.95) return String(Math.round(n * 10) / 10)
  if (n < 9999.5) return Math.round(n).toLocaleString('en')
  return scaled(n, 1000)
}

/** 812 B, 3.2 MB */
export const bytes = (n) => scaled(n ?? 0, 1000, ' ') + 'B'

function scaled(n, step, space = '') {
  let u = 0
  while (n >= step * 0.9995 && u < units.length - 1) {
    n /= step
    u++
  }
  return (u === 0 ? Math.round(n) : n.toFixed(n < 99.95 ? 1 : 0)) + space + units[u]
}

/** A time in milliseconds: 370 µs, 4.2 ms, 1.3 s */
export function ms(t) {
  if (!t) return '–'
  if (t < 1) return Math.round(t * 1000) + ' µs'
  if (t < 1000) return (t < 9.95 ? +t.toFixed(1) : Math.round(t)) + ' ms'
  return (t / 1000).toFixed(t % 1000 && t < 9950 ? 1 : 0) + ' s'
}

/** A duration in seconds: 42 s, 3 min, 2 h 10 min */
export function span(s) {
  s = Math.round(s)
  if (s < 100) return s + ' s'
  const m = Math.round(s / 60)
  if (m < 100) return m + ' min'
  const hours = Math.floor(m / 60)
  return hours < 48 ? hours + ' h' + (m % 60 ? ' ' + m % 60 + ' min' : '')
    : Math.round(hours / 24) + ' days'
}

/** An age in words, in seconds: 5 minutes, 26 hours, 3 days */
export function age(s) {
  const hours = Math.round(s / 3600)
  return hours < 1 ? plural(Math.max(1, Math.round(s / 60)), 'minute')
    : hours < 72 ? plural(hours, 'hour') : plural(Math.round(hours / 24), 'day')
}

const clock = new Intl.DateTimeFormat('en-GB', { hour: '2-digit', minute: '2-digit',
  second: '2-digit' })
const short = new Intl.DateTimeFormat('en-GB', { hour: '2-digit', minute: '2-digit' })
const day = new Intl.DateTimeFormat('en-GB', { weekday: 'long', day: 'numeric', month: 'long' })

export const time = (t) => clock.format(new Date(t))
export const hour = (t) => short.format(new Date(t))
export const date = (t) => day.format(new Date(t))

export const plural = (n, noun, many = noun + 's') => `${count(n)} ${n === 1 ? noun : many}`

/** "a", "a and b", "a, b and c" */
export function list(names) {
  if (names.length < 2) return names.join('')
  return names.slice(0, -1).join(', ') + ' and ' + names.at(-1)
}

// Colours that people with any kind of colour vision tell apart: one for each node, on all pages.
// The second is for dark screens.
const colours = [
  ['#155fa8', '#4a94dd'], ['#d97706', '#f0a33a'], ['#0b8f6a', '#35c296'], ['#b5479a', '#dd86c6'],
  ['#3fa5d3', '#8fd3f4'], ['#a83a1b', '#ef8158'], ['#8a8411', '#cfca57'], ['#6b4fc9', '#a48ff0'],
]
const known = new Map()

/** The colour of a node. It keeps it as long as the page is open. */
export function colour(name) {
  if (!known.has(name)) known.set(name, known.size)
  const i = known.get(name)
  const [light, dark] = colours[i] ?? [
    `hsl(${(i * 137.5) % 360} 62% ${34 + i % 3 * 8}%)`,
    `hsl(${(i * 137.5) % 360} 62% ${58 + i % 3 * 8}%)`,
  ]
  return `light-dark(${light}, ${dark})`
}

/** Gives out the colours in the order of the names, with n2 before n10. */
export function assignColours(names) {
  const order = new Intl.Collator('en', { numeric: true }).compare
  for (const name of [...names].sort(order)) colour(name)
}
