// The Play page writes and reads at the chosen consistency levels, injects faults, and shows which
// replicas served each request. Only "rondo dev" serves it, because only it controls its nodes.

import { request, get } from './api.js'
import { h, redraw } from './dom.js'
import { nodeColor, count, list, latency, plural } from './format.js'
import { state } from './state.js'

const kept = 90 // answers in the picture
const path = '/v1/kv/play/counter'
const levels = [['one', '1'], ['quorum', 'quorum'], ['all', 'all']]
const regionLevels = [['one', '1'], ['local', 'local quorum'], ['quorum', 'quorum'],
  ['each', 'quorum in each region'], ['all', 'all']]

const choice = { w: 'quorum', dw: 'quorum', r: 'quorum' }
let nodes = [] // of GET /play/nodes
let link = null // of GET /play/link; null = there is one region
let answers = [] // the oldest first
let running = true, looping = false
let written = 0, acknowledged = 0, turn = 0
const sums = { writes: 0, unanswered: 0, oneDisk: 0, reads: 0, stale: 0, failed: 0 }

export function page() {
  if (!looping) loop(redraw)
  const n = Math.min(3, nodes.length || 3)
  return [
    h('div', { class: 'headline' }, h('h1', {}, 'Try consistency levels and failures.'),
      h('p', { class: 'soft' },
        'This page writes a number and reads it back, each time through another node. ' +
      (link ? 'Freeze or kill one, or cut the link between the regions, and watch.'
        : 'Freeze or kill one, and watch.'))),
    h('section', { class: 'card' },
      h('div', { class: 'levels' }, level(redraw, 'w', 'Write level (w)'),
        level(redraw, 'dw', 'Durability (dw)'), level(redraw, 'r', 'Read level (r)'),
        h('button', { onclick: () => { running = !running; redraw() } }, running ? 'Pause'
          : 'Resume')),
      h('p', { class: 'promise', 'aria-live': 'polite' }, link ? regionGuarantee() : guarantee(n))),
    h('section', { class: 'card' },
      h('ul', { class: 'lanes' }, lanes(redraw),
        h('li', { key: ' result' }, h('span', { class: 'who soft' }, 'Result'),
          h('div', { class: 'cells' }, answers.map((a) => h('span', {
          key: a.id, class: 'cell result ' + a.severity, title: a.text,
        }, { good: '✓', warn: '≠', bad: '×' }[a.severity]))))),
      h('p', { class: 'soft key-to' }, h('span', { class: 'cell has' }), 'has the write on disk',
        h('span', { class: 'cell has loose' }), 'has it in memory',
        h('span', { class: 'cell answered' }), 'answered the read',
        h('span', { class: 'cell late' }), 'was not waited for',
        h('span', { class: 'cell silent' }), 'did not respond'),
      h('p', { class: 'last' }, answers.at(-1)?.text ?? '')),
    h('div', { class: 'sums' }, sum(sums.writes, 'writes acknowledged', 'good'),
      sum(sums.unanswered, 'writes not acknowledged', 'warn'),
      sum(sums.oneDisk, 'writes acknowledged with only one durable replica', 'warn'),
      sum(sums.reads, 'up-to-date reads', 'good'),
      sum(sums.stale, 'stale reads', 'warn'), sum(sums.failed, 'failed reads', 'bad'),
      sum(state.seconds.at(-1)?.hints_pending ?? 0, 'hints pending', '')),
  ]
}

const sum = (n, what, kind) => h('div', { class: 'card sum', key: what },
  h('b', { class: n ? kind : 'soft' }, count(n)), h('span', { class: 'soft' }, what))

function levelOptions(name) {
  if (name !== 'dw') return link ? regionLevels : levels
  // With regions, dw must count the same replicas as w: see writeQuery.
  return link ? [['0', 'none'], ['one', '1'], ['quorum', 'all']] : [['0', 'none'], ...levels]
}

function writeQuery() {
  const dw = link && choice.dw === 'quorum' ? choice.w : choice.dw
  return `w=${choice.w}&dw=${dw}`
}

function level(redraw, name, text) {
  const options = levelOptions(name)
  return h('label', {}, text, ' ', h('select', {
    value: choice[name], onchange: (e) => {
      choice[name] = e.target.value
      const order = ['0', 'one', 'quorum', 'all']
      if (!link && order.indexOf(choice.dw) > order.indexOf(choice.w)) {
        choice[name === 'w' ? 'dw' : 'w'] = choice[name]
      }
      redraw()
    },
  }, options.map(([value, label]) => h('option', { value, selected: choice[name] === value },
    label))))
}

/** The consistency guarantee of the chosen levels, with the quorum arithmetic. */
function guarantee(n) {
  const of = (l) => ({ 0: 0, one: 1, quorum: (n >> 1) + 1, all: n }[l])
  const w = of(choice.w), r = of(choice.r)
  const sees = w + r > n
    ? [h('b', { class: 'good' }, 'Every read sees the last write'),
      `: W + R > N (${w} + ${r} > ${n}), so the read and write quorums overlap.`]
    : [h('b', { class: 'warn' }, 'A read may miss the last write'), 
      `: W + R ≤ N (${w} + ${r} ≤ ${n}), so the read and write quorums need not overlap.`]
  const stops = n - Math.max(w, r)
  return [...sees, stops ? ` ${plural(stops, 'replica')} can fail.`
    : ' No replica can fail.']
}

const regions = () => state.cluster?.regions ?? []

/** What these levels promise in a cluster with several regions. */
function regionGuarantee() {
  const { w, r } = choice
  const primaries = regions().filter((region) => region.role === 'primary').length
  const majorities = w !== 'one' && r !== 'one'
  const hasReadReplica = primaries < regions().length
  // Reads with these levels may be answered by a read replica, which no write waits for.
  const fromReadReplica = hasReadReplica && (r === 'one' || r === 'local')
  const overlap = w === 'all' || r === 'all' || majorities &&
    (primaries === 1 || w === 'each' || r === 'each' || w === 'quorum' && r === 'quorum')

  let sees = [h('b', { class: 'warn' }, 'A read may miss the last write'), '.']
  if (overlap && !fromReadReplica) {
    sees = [h('b', { class: 'good' }, 'Every read sees the last write'), '.']
  } else if (overlap) {
    sees = [h('b', { class: 'warn' }, 'A read in a read replica may miss the last write'), '.']
  } else if (w === 'local' && r === 'local') {
    sees = [h('b', { class: 'warn' }, 'A read may miss the last write of another region'),
      ', but not that of its own primary region.']
  }
  const isLocal = (level) => level === 'one' || level === 'local'
  const crossing = (what, crosses) => !crosses ? ` ${what} wait for no other region.`
    : primaries > 1 ? ` ${what} may wait for another region.`
      : ` ${what} through a read replica wait for the primary region.`
  return [...sees, crossing('Writes', !isLocal(w) || hasReadReplica), crossing('Reads', !isLocal(r))]
}

/** A lane for each node, and one for the link wherever the next region begins. */
function lanes(redraw) {
  return nodes.flatMap((node, i) => i > 0 && link && node.region !== nodes[i - 1].region
    ? [linkLane(redraw, node.region), lane(redraw, node)] : [lane(redraw, node)])
}

function linkLane(redraw, before) {
  const act = (what) => async () => {
    link = await (await request(`/play/link/${what}`, { method: 'POST' })).json()
    redraw()
  }
  return h('li', { key: ' link ' + before, class: link.cut ? 'region-link cut' : 'region-link' },
    h('span', { class: 'who soft' }, 'Link'),
    h('span', { class: 'wire' }, link.cut ? h('b', { class: 'bad' }, 'cut: the regions cannot reach each other')
      : h('span', { class: 'soft' }, `${link.round_trip_ms} ms round trip`)),
    h('span', { class: 'do' }, link.cut
      ? h('button', { class: 'main', onclick: act('restore') }, 'Restore the link')
      : h('button', { onclick: act('cut') }, 'Cut the link')))
}

function regionText(node) {
  const role = regions().find((region) => region.name === node.region)?.role
  return role === 'replica' ? `${node.region}, read replica` : node.region
}

function lane(redraw, node) {
  const act = (what) => async () => {
    nodes = await (await request(`/play/nodes/${node.name}/${what}`, { method: 'POST' })).json()
    redraw()
  }
  return h('li', { key: node.name, class: node.state },
    h('span', { class: 'who' }, h('span', { class: 'dot', style: { '--c': nodeColor(node.name) } }),
      h('b', {}, node.name), h('span', { class: 'soft' }, node.state === 'up' ? '' : node.state),
      node.region ? h('small', { class: 'soft' }, regionText(node)) : ''),
    h('div', { class: 'cells', style: { '--c': nodeColor(node.name) } }, answers.map((a) => {
      const r = a.replicas?.find((r) => r.node === node.name)
      const kind = !r ? '' : !r.ok ? a.up.has(node.name) ? 'late' : 'silent' : a.write ? 'has' +
        (r.durable ? '' : ' loose') : 'answered'
      return h('span', { key: a.id, class: 'cell ' + kind, title: r
        ? `${node.name}: ${r.ok ? latency(r.ms) : r.error}` : '' })
    })),
    h('span', { class: 'do' }, node.state === 'up'
      ? [h('button', { onclick: act('freeze') }, 'Freeze'), h('button', { onclick: act('kill') },
      'Kill')]
      : h('button', { class: 'main', onclick: act('restore') }, 'Restore')))
}

async function loop(redraw) {
  looping = true
  while (location.hash.startsWith('#/play')) {
    const began = Date.now()
    try {
      nodes = await get('/play/nodes')
      link = await get('/play/link')
      if (running && !document.hidden) {
        await operate(true)
        redraw()
        await operate(false)
      }
    } catch { /* "rondo dev" has ended: the bar at the top says so */ }
    redraw()
    await new Promise((go) => setTimeout(go, Math.max(60, 500 - (Date.now() - began))))
  }
  looping = false
}

const hasOrHave = (names) => names.length > 1 ? 'have' : 'has'

/** Writes the next number, or reads it, through the next node that is up. */
async function operate(write) {
  const up = nodes.filter((n) => n.state === 'up')
  if (!up.length) return
  // With an even number of nodes, skip one after each round, so that all of them get to write.
  const skipped = up.length % 2 ? 0 : Math.floor(turn / up.length)
  const { name: through, region } = up[(turn++ + skipped) % up.length]
  const query = write ? writeQuery() : `r=${choice.r}`
  const reachable = up.filter((n) => !link?.cut || n.region === region)
  const a = { id: turn, write, up: new Set(reachable.map((n) => n.name)) }
  const began = performance.now()
  try {
    const answer = await (await request(`/at/${through}${path}?${query}&receipt=full&timeout=1s`, write
      ? { method: 'PUT', body: String(++written), headers: { 'Content-Type': 'application/json' } }
        : {})).json()
    const took = latency(performance.now() - began)
    a.replicas = answer.receipt.replicas
    const who = a.replicas.filter((r) => r.ok).map((r) => r.node)
    if (write) {
      acknowledged = written
      sums.writes++
      if (answer.receipt.durable === 1) sums.oneDisk++
      a.severity = 'good'
      a.text = `Wrote ${written} through ${through} in ${took}: ${list(who)} ${hasOrHave(who)} it, ` +
        `${answer.receipt.durable} of them on disk.`
    } else {
      const got = Math.max(...answer.values.map((v) => v.value))
      const stale = got < acknowledged
      sums[stale ? 'stale' : 'reads']++
      a.severity = stale ? 'warn' : 'good'
      a.text = `Read ${got} through ${through} in ${took}: ${list(who)} answered. ` +
        (stale ? `The last write was ${acknowledged}, so this is stale.` : 'That is the latest write.')
    }
  } catch (e) {
    a.replicas = e.document?.replicas
    a.severity = 'bad'
    a.text = (write ? `${written} was not acknowledged: ` : 'The read failed: ') + e.message
    sums[write ? 'unanswered' : 'failed']++
  }
  answers = [...answers, a].slice(-kept)
}
