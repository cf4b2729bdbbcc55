// The ring page: plan a ring change, start it, follow its progress, or cancel it.

import { send } from './api.js'
import { confirmed } from './confirm.js'
import { h, redraw } from './dom.js'
import { bytes, nodeColor, list, plural } from './format.js'
import { ringPicture } from './ring_picture.js'
import { refresh, state } from './state.js'

const draft = { add: new Set(), remove: new Set(), weight: new Map() } // the change being planned
let plan = null, problem = null, asked = 0

const empty = () => !draft.add.size && !draft.remove.size && !draft.weight.size

const change = () => ({
  add: [...draft.add], remove: [...draft.remove],
  set: Object.fromEntries([...draft.weight].map(([name, weight]) => [name, { weight }])),
})

export function page() {
  const c = state.cluster, ring = state.ring
  if (!c || !ring) return h('p', { class: 'soft wait' }, 'Loading …')
  if (ring.phase !== 'stable') return progress(ring, redraw)
  const editDraft = async (edit) => {
    edit()
    const mine = ++asked
    problem = null
    if (empty()) plan = null
    redraw()
    if (empty()) return
    try {
      const answer = await send('POST', '/v1/cluster/ring', { ...change(), dry_run: true })
      if (mine === asked) plan = answer.plan
    } catch (e) {
      if (mine === asked) {
        plan = e.document?.plan ?? null
        problem = e
      }
    }
    redraw()
  }
  return [
    h('div', { class: 'headline' }, h('h1', {}, 'Plan a ring change'),
      h('p', { class: 'soft' },
        'Add or remove nodes, or change their weights. Nothing changes until you confirm the plan.')),
    h('div', { class: 'planner' }, shares(c, editDraft),
      h('section', { class: 'card', 'aria-live': 'polite' }, planCard(redraw, editDraft))),
  ]
}

/** The nodes with their shares of the partitions, today and then. */
function shares(c, editDraft) {
  const of = (m) => plan?.nodes.find((n) => n.id === m.id) ?? { partitions_before: m.partitions,
    partitions_after: draft.remove.has(m.name) ? 0 : m.partitions }
  const most = Math.max(1,
    ...c.members.flatMap((m) => [of(m).partitions_before, of(m).partitions_after]))
  const bar = (n, kind) =>
    h('span', { class: 'bar-of ' + kind, style: { width: 100 * n / most + '%' } })
  return h('section', { class: 'card table' }, h('table', {},
    h('thead', {}, h('tr', {}, h('th', { scope: 'col' }, 'Node'),
      h('th', { scope: 'col' }, 'Weight'),
      h('th', { scope: 'col', class: 'grow' }, 'Partition replicas, ',
        h('span', { class: 'soft' }, 'now'), ' and planned'), h('th', {}), h('th', {}))),
    h('tbody', {}, c.members.map((m) => {
      const weight = draft.weight.get(m.name) ?? m.weight, n = of(m), there = m.state !== 'none'
      const weigh = (by) => () => editDraft(() => {
        if (weight + by === m.weight) draft.weight.delete(m.name)
        else draft.weight.set(m.name, weight + by)
      })
      const flip = (set) => () => editDraft(() => set.delete(m.name) || set.add(m.name))
      return h('tr', { key: m.id },
        h('th', { scope: 'row' }, h('span', { class: 'dot', style: { '--c': nodeColor(m.name) } }),
          m.name,
          m.health === 'dead' && h('span', { class: 'state bad' }, 'unreachable')),
        h('td', { class: 'weight' }, there && [
          h('button', { onclick: weigh(-1), disabled: weight <= 1 || draft.remove.has(m.name),
            'aria-label': `less weight for ${m.name}` }, '−'),
          h('b', {}, weight),
          h('button', { onclick: weigh(1), disabled: draft.remove.has(m.name),
            'aria-label': `more weight for ${m.name}` }, '+')]),
        h('td', { class: 'grow' }, h('span', { class: 'bars', style: { '--c': nodeColor(m.name) } },
          bar(n.partitions_before, 'today'), bar(n.partitions_after, 'then'))),
        h('td', { class: 'number' }, n.partitions_after),
        h('td', { class: 'number' }, there
          ? h('button', { onclick: flip(draft.remove),
          'aria-pressed': String(draft.remove.has(m.name)) }, draft.remove.has(m.name) ? 'Keep'
          : 'Remove')
          : h('button', { onclick: flip(draft.add), 'aria-pressed': String(draft.add.has(m.name)) },
            draft.add.has(m.name) ? 'Undo' : 'Add')))
    }))))
}

function planCard(redraw, editDraft) {
  const drop = h('button',
    { onclick: () => editDraft(() => { draft.add.clear(); draft.remove.clear(); draft.weight.clear() }) },
    'Cancel')
  const refused = plan?.refused?.length ? plan.refused : problem ? [problem.message] : []
  if (empty()) {
    const { members } = state.cluster, closed = members.some((m) => m.secret)
    const here = members.every((m) => /^(127\.|\[::1\]|localhost:)/.test(m.http))
    return [h('h2', {}, 'Add a node'), h('p', {}, here
      ? 'A new node joins automatically. Run this on the same machine:'
      : 'A new node joins automatically. Run this on another machine:'),
    h('pre', { class: 'code' }, joinCommand(state.cluster, here, closed)),
    closed && h('p', { class: 'soft' }, './secret is the file with the secret of this cluster.')]
  }
  if (refused.length) return [h('h2', { class: 'warn' }, 'This change is not possible'),
    refused.map((r) => h('p', {}, r)), drop]
  if (!plan) return h('p', { class: 'soft' }, 'Planning …')
  const begin = async () => {
    if (!await confirmed({ question: 'Change the ring?', detail: `${draftText()}. ${bytes(plan.bytes)} will be transferred. You can cancel the change until it is complete.`, action: 'Start' })) return
    try {
      await send('POST', '/v1/cluster/ring', { ...change(), plan: plan.id })
      draft.add.clear(); draft.remove.clear(); draft.weight.clear()
      plan = null
      refresh()
    } catch (e) {
      problem = e
    }
    redraw()
  }
  return [h('h2', {}, draftText()),
    h('p', {}, h('b', {}, bytes(plan.bytes) + ' to transfer'), `: ${plan.moves} partition replicas` +
      (plan.moves > plan.minimum_moves && plan.minimum_moves > 0
        ? `; the minimum is ${plan.minimum_moves}.` : ', which is the minimum.')),
    h('p', {}, sentence(plan.redundancy)), h('p', { class: 'soft' }, 'Risk: ' +
      plan.risk + '.'),
    h('p', { class: 'actions' }, h('button', { class: 'main', onclick: begin }, 'Start'), drop)]
}

/** The command that starts another node, here or on a machine of its own. */
function joinCommand({ cluster, members, regions }, here, closed) {
  const line = ['rondo serve']
  let address = '0.0.0.0:', port = 7070
  if (here) {
    const used = new Set(members.flatMap((m) => [m.http, m.peer, m.gossip].map(
      (a) => +a.split(':').at(-1))))
    let number = members.length + 1
    while (members.some((m) => m.name === 'n' + number)) number++
    address = members[0].http.replace(/\d+$/, '')
    port = +members[0].http.split(':').at(-1)
    while ([0, 1, 2].some((i) => used.has(port + i))) port += 10
    line.push(`--name n${number} --data ./n${number}`)
  } else line.push('--data ./data')
  line.push(`--cluster '${cluster.replaceAll("'", `'\\''`)}'`, `--http ${address}${port}`,
    `--peer ${address}${port + 1}`, `--gossip ${address}${port + 2}`, '--join ' +
      members.filter((m) => m.health === 'alive').slice(0, 3).map((m) => m.gossip).join())
  if (regions.length > 1 || regions[0].name !== 'default') line.push('--region ' + regions[0].name)
  if (closed) line.push('--secret-file ./secret')
  else if (!here) line.push('--insecure')
  return line.join(' \\\n  ')
}

const sentence = (s) => s ? s[0].toUpperCase() + s.slice(1) + (/[.!?]$/.test(s) ? '' : '.') : ''

function draftText() {
  const parts = []
  if (draft.add.size) parts.push(`${list([...draft.add])} ${draft.add.size > 1 ? 'join' : 'joins'}`)
  if (draft.remove.size) parts.push(
    `${list([...draft.remove])} ${draft.remove.size > 1 ? 'leave' : 'leaves'}`)
  for (const [name, weight] of draft.weight) parts.push(`${name} gets weight ${weight}`)
  return parts.join(', ')
}

/** A change that is under way. */
function progress(ring, redraw) {
  const p = ring.change, done = p?.bytes_total ? p.bytes_done / p.bytes_total : 0
  const cancel = async () => {
    if (!await confirmed({ question: 'Cancel this change?', detail: 'The previous ring is restored. No writes are lost.', action: 'Cancel the change' })) return
    await send('DELETE', '/v1/cluster/ring/change').catch((e) => { problem = e })
    refresh()
  }
  const movers = (p?.nodes ?? []).filter((n) => n.expected_bytes || n.replica_groups_left)
  return [
    h('div', { class: 'headline' }, h('h1', {}, 'The ring is changing.'),
      h('p', { class: 'soft' }, state.verdict?.ring_message ?? '')),
    h('div', { class: 'overview' },
      h('section', { class: 'card' }, ringPicture()),
      h('section', { class: 'card' },
        h('progress', { max: 1, value: String(done), 'aria-label': 'Data moved' }),
        h('p', {}, h('b', {}, Math.floor(100 * done) + ' %'), ` of ${bytes(p?.bytes_total)} moved`,
          p?.bytes_per_s ? `, ${bytes(p.bytes_per_s)}/s` : ''),
        h('ul', { class: 'movers' }, movers.map((n) => h('li', { key: n.id },
          h('span', { class: 'dot', style: { '--c': nodeColor(n.name) } }), h('b', {}, n.name),
          ` ${n.state}, received ${bytes(n.received_bytes)}`,
          n.replica_groups_left ? `, ${plural(n.replica_groups_left, 'partition')} to go` : '',
          n.error && h('span', { class: 'warn' }, ' ' + n.error)))),
        (p?.waits_for ?? []).map((w) => h('p', { class: 'soft' }, 'Waiting: ' + w + '.')),
        problem && h('p', { class: 'bad', role: 'alert' }, problem.message),
        h('p', { class: 'actions' }, h('button', { onclick: cancel }, 'Cancel the change')))),
  ]
}
