// Works on JSON as text. JSON.parse would change numbers beyond 2^53, and drop repeated fields.

const maxIndent = 40
const maxCombineDepth = 20

/** Splits JSON into strings, punctuation and other literals. The text may be truncated. */
function* tokens(text) {
  const token = /["{}[\],:]|[^\s"{}[\],:]+/g
  for (let match = token.exec(text); match; match = token.exec(text)) {
    if (match[0] === '"') token.lastIndex = endOfString(text, match.index)
    yield text.slice(match.index, token.lastIndex)
  }
}

function endOfString(text, start) {
  let index = start + 1
  while (index < text.length && text[index] !== '"') index += text[index] === '\\' ? 2 : 1
  return Math.min(index + 1, text.length)
}

const opens = (token) => token === '{' || token === '['
const closes = (token) => token === '}' || token === ']'

/** The same JSON without white space. */
export function compact(text) {
  return [...tokens(text)].join('')
}

/** The same JSON with one field or element on each line. */
export function pretty(text) {
  let result = ''
  let depth = 0
  let previous = ''
  for (const token of tokens(text)) {
    if (closes(token)) depth--
    const isEmptyPair = opens(previous) && closes(token)
    const startsLine = opens(previous) || closes(token) || previous === ','
    if (startsLine && !isEmptyPair) {
      result += `\n${'  '.repeat(Math.min(Math.max(depth, 0), maxIndent))}`
    }
    result += token === ':' ? ': ' : token
    if (opens(token)) depth++
    previous = token
  }
  return result
}

/** The compact texts between the commas and colons of a valid array or object. */
function items(text) {
  const result = ['']
  let depth = 0
  for (const token of [...tokens(text)].slice(1, -1)) {
    if (opens(token)) depth++
    if (closes(token)) depth--
    if (depth === 0 && (token === ',' || token === ':')) result.push('')
    else result[result.length - 1] += token
  }
  return result.filter((item) => item !== '')
}

/** The fields of an object, as a Map from names to JSON texts. */
export function parseFields(text) {
  const namesAndValues = items(text)
  const fields = new Map()
  for (let index = 0; index < namesAndValues.length; index += 2) {
    fields.set(JSON.parse(namesAndValues[index]), namesAndValues[index + 1])
  }
  return fields
}

/** The inverse of parseFields. */
export function formatFields(fields) {
  const members = [...fields].map(([name, value]) => `${JSON.stringify(name)}:${value}`)
  return `{${members.join(',')}}`
}

/**
 * Combines JSON texts, given newest first. Objects get the fields of all, and arrays the elements
 * of all. Where other values differ, the newest wins, and conflicts has the path of that field.
 */
export function combine(texts) {
  const conflicts = []

  function combineAt(path, candidates) {
    const values = [...new Set(candidates)]
    if (values.length === 1) return values[0]
    if (values.every((value) => value.startsWith('['))) return combineArrays(values)
    if (path.length < maxCombineDepth && values.every((value) => value.startsWith('{'))) {
      return combineObjects(path, values.map(parseFields))
    }
    conflicts.push(path.join('.'))
    return values[0]
  }

  function combineObjects(path, objects) {
    const combined = new Map()
    for (const name of new Set(objects.flatMap((fields) => [...fields.keys()]))) {
      const candidates = objects.filter((fields) => fields.has(name)).map((fields) =>
        fields.get(name),
      )
      combined.set(name, combineAt([...path, name], candidates))
    }
    return formatFields(combined)
  }

  const text = combineAt([], texts.map(compact))
  return { text, conflicts }
}

/** Appends to the first array the elements that it lacks. Repeats within an array are kept. */
function combineArrays(arrays) {
  let elements = []
  for (const array of arrays) {
    const known = new Set(elements)
    elements = elements.concat(items(array).filter((element) => !known.has(element)))
  }
  return `[${elements.join(',')}]`
}
