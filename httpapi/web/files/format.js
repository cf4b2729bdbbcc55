// Formats numbers, sizes, times and names for display.

const siPrefixes = ['', 'k', 'M', 'G', 'T', 'P']

/** A count or a rate: 0.4, 1,394, 12.4k, 3.2M. A missing one is 0. */
export function count(number) {
  number ??= 0
  if (number > 0 && number < 9.95) return String(Math.round(number * 10) / 10)
  if (number < 9999.5) return Math.round(number).toLocaleString('en')
  const { digits, prefix } = scale(number)
  return digits + prefix
}

/** A size in bytes: 812 B, 3.2 MB. */
export function bytes(size) {
  const { digits, prefix } = scale(size ?? 0)
  return `${digits} ${prefix}B`
}

/** Rounds a number to at most three digits and an SI prefix. */
function scale(number) {
  let power = 0
  while (number >= 999.5 && power < siPrefixes.length - 1) {
    number /= 1000
    power++
  }
  const decimals = power > 0 && number < 99.95 ? 1 : 0
  return { digits: number.toFixed(decimals), prefix: siPrefixes[power] }
}

/** A latency, given in milliseconds: 370 µs, 4.2 ms, 1.3 s. Zero means that there is none. */
export function latency(milliseconds) {
  if (!milliseconds) return '–'
  if (milliseconds < 1) return `${Math.round(milliseconds * 1000)} µs`
  if (milliseconds < 9.95) return `${Number(milliseconds.toFixed(1))} ms`
  if (milliseconds < 1000) return `${Math.round(milliseconds)} ms`
  const decimals = milliseconds % 1000 !== 0 && milliseconds < 9950 ? 1 : 0
  return `${(milliseconds / 1000).toFixed(decimals)} s`
}

/** A duration, given in seconds: 42 s, 3 min, 2 h 10 min, 5 days. */
export function duration(seconds) {
  if (seconds < 99.5) return `${Math.round(seconds)} s`
  const minutes = Math.round(seconds / 60)
  if (minutes < 100) return `${minutes} min`
  const hours = Math.floor(minutes / 60)
  if (hours >= 48) return `${Math.round(hours / 24)} days`
  if (minutes % 60 === 0) return `${hours} h`
  return `${hours} h ${minutes % 60} min`
}

/** An age in words, given in seconds: 5 minutes, 26 hours, 3 days. */
export function age(seconds) {
  const hours = Math.round(seconds / 3600)
  if (hours < 1) return plural(Math.max(1, Math.round(seconds / 60)), 'minute')
  if (hours < 72) return plural(hours, 'hour')
  return plural(Math.round(hours / 24), 'day')
}

// These format a time, given in milliseconds or as RFC 3339, in the browser's time zone.

/** 14:05:09 */
export const time = timeFormatter({ timeStyle: 'medium' })

/** 14:05 */
export const hour = timeFormatter({ timeStyle: 'short' })

/** Monday 21 December */
export const date = timeFormatter({ weekday: 'long', day: 'numeric', month: 'long' })

/** 21 Dec 2026, 14:05:09 */
export const dateTime = timeFormatter({ dateStyle: 'medium', timeStyle: 'medium' })

function timeFormatter(options) {
  const formatter = new Intl.DateTimeFormat('en-GB', options)
  return (moment) => formatter.format(new Date(moment))
}

/** 1 key, 2 keys */
export function plural(number, singular, pluralForm = `${singular}s`) {
  return `${count(number)} ${number === 1 ? singular : pluralForm}`
}

/** "a", "a and b", "a, b and c" */
export function list(names) {
  if (names.length < 2) return names.join('')
  return `${names.slice(0, -1).join(', ')} and ${names.at(-1)}`
}

/** Turns a message of the API into a sentence. */
export function sentence(text) {
  if (!text) return ''
  const startsWithName = /^[a-z]*[\d:_./]/.test(text) // as in "n2 is down" or "carts: 3 keys"
  const capitalized = startsWithName ? text : text[0].toUpperCase() + text.slice(1)
  return /[.!?]$/.test(text) ? capitalized : `${capitalized}.`
}

/** Compares names so that n2 sorts before n10. */
export const compareNames = new Intl.Collator('en', { numeric: true }).compare

// Pairs of colors for light and dark screens, chosen to differ with any kind of color blindness.
const palette = [
  ['#155fa8', '#4a94dd'],
  ['#d97706', '#f0a33a'],
  ['#0b8f6a', '#35c296'],
  ['#b5479a', '#dd86c6'],
  ['#3fa5d3', '#8fd3f4'],
  ['#a83a1b', '#ef8158'],
  ['#8a8411', '#cfca57'],
  ['#6b4fc9', '#a48ff0'],
]
const colorIndexes = new Map() // by node name

/** The CSS color of a node. It is the same on all pages, for as long as the console is open. */
export function nodeColor(name) {
  if (!colorIndexes.has(name)) colorIndexes.set(name, colorIndexes.size)
  const index = colorIndexes.get(name)
  const [light, dark] = palette[index] ?? generatedColors(index)
  return `light-dark(${light}, ${dark})`
}

function generatedColors(index) {
  const goldenAngle = 137.5 // keeps consecutive hues far apart
  const hue = (index * goldenAngle) % 360
  const lightness = 34 + (index % 3) * 8
  return [`hsl(${hue} 62% ${lightness}%)`, `hsl(${hue} 62% ${lightness + 24}%)`]
}

/** Assigns colors in the order of the names, so that they are the same after a reload. */
export function assignNodeColors(names) {
  for (const name of names.toSorted(compareNames)) nodeColor(name)
}

/** Text as one word of a shell command. Backslashes go outside the quotes, for the sake of fish. */
export function shellQuote(text) {
  return `'${text.replace(/['\\]/g, "'\\$&'")}'`
}
