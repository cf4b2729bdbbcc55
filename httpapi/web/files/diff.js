// Compares two texts line by line, with the algorithm of Myers, "An O(ND) Difference Algorithm and
// Its Variations" (1986). A change is { sign, text }, with the sign '-', '+', or ' ' for none.

const maxEdits = 500 // the time is proportional to this times the number of lines
const contextLines = 3

/** The changes between two lists of lines. Beyond maxEdits, all lines count as replaced. */
export function diffLines(before, after) {
  // By diagonal, which is the position in before minus that in after: the path that gets furthest.
  const furthest = new Map([[1, { x: 0, previous: null }]])
  for (let edits = 0; edits <= maxEdits; edits++) {
    for (let diagonal = -edits; diagonal <= edits; diagonal += 2) {
      const left = furthest.get(diagonal - 1)
      const above = furthest.get(diagonal + 1)
      const isRemoval = diagonal !== -edits && (diagonal === edits || left.x >= above.x)
      const start = isRemoval ? left.x + 1 : above.x
      let x = start
      while (x < before.length && before[x] === after[x - diagonal]) x++
      const step = { x, start, diagonal, isRemoval, previous: isRemoval ? left : above }
      if (x >= before.length && x - diagonal >= after.length) return changesTo(step, before, after)
      furthest.set(diagonal, step)
    }
  }
  return [...before.map((text) => ({ sign: '-', text })), ...after.map((text) => ({ sign: '+', text }))]
}

/** The changes along a path. Each step but the first has one edit, and then equal lines. */
function changesTo(last, before, after) {
  const changes = []
  for (let step = last; step.previous; step = step.previous) {
    const { x, start, diagonal, isRemoval, previous } = step
    for (let index = x - 1; index >= start; index--) changes.push({ sign: ' ', text: before[index] })
    if (!previous.previous) break
    if (isRemoval) changes.push({ sign: '-', text: before[start - 1] })
    else changes.push({ sign: '+', text: after[start - diagonal - 1] })
  }
  return changes.reverse()
}

/** Replaces each run of equal lines that are far from any edit by one line with the sign '…'. */
export function withoutDistantLines(changes) {
  const shown = []
  for (const [index, change] of changes.entries()) {
    const nearby = changes.slice(Math.max(0, index - contextLines), index + contextLines + 1)
    if (nearby.some(({ sign }) => sign !== ' ')) shown.push(change)
    else if (shown.at(-1)?.sign !== '…') shown.push({ sign: '…', text: '' })
  }
  return shown
}
