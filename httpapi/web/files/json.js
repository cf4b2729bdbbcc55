// JSON as it was written. JSON.parse would change numbers beyond 2^53, and drop repeated members.

/** Where the value that begins at i ends: at the next comma, colon or bracket outside of it. */
function end(text, i) {
  let depth = 0
  for (; i < text.length; i++) {
    const c = text[i]
    if (c === '"') {
      for (i++; text[i] !== '"'; i++) if (text[i] === '\\') i++
    } else if (c === '{' || c === '[') depth++
    else if (depth > 0 && (c === '}' || c === ']')) depth--
    else if (depth === 0 && (c === ',' || c === ':' || c === '}' || c === ']')) return i
  }
  return i
}

/** The members of an object as a Map from names to their texts; of an array, a list of texts. */
export function parts(text) {
  text = text.trim()
  const object = text[0] === '{', out = object ? new Map() : []
  for (let i = 1; i < text.length - 1;) {
    let to = end(text, i), name
    if (object) {
      name = JSON.parse(text.slice(i, to))
      i = to + 1
      to = end(text, i)
    }
    const value = text.slice(i, to)
    if (object) out.set(name, value)
    else if (value.trim()) out.push(value)
    i = to + 1
  }
  return out
}

/** The same JSON, on lines that people can read. */
export function pretty(text) {
  let out = '', depth = 0
  const line = () => '\n' + '  '.repeat(Math.min(depth, 40))
  for (let i = 0; i < text.length; i++) {
    const c = text[i]
    if (c === '"') {
      const from = i
      for (i++; i < text.length && text[i] !== '"'; i++) if (text[i] === '\\') i++
      out += text.slice(from, i + 1)
    } else if (c === '{' || c === '[') {
      const rest = /^[\s]*[}\]]/.exec(text.slice(i + 1, i + 50))
      if (rest) {
        out += c + rest[0].trim()
        i += rest[0].length
      } else {
        depth++
        out += c + line()
      }
    } else if (c === '}' || c === ']') {
      depth--
      out += line() + c
    } else if (c === ',') out += c + line()
    else if (c === ':') out += ': '
    else if (!/\s/.test(c)) out += c
  }
  return out
}
