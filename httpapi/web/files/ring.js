// The Ring page: plan a ring change, start it, follow its progress, or cancel it. Users who may
// only observe see the same without the controls.

import { send } from './api.js'
import { confirmed } from './confirm.js'
import { h, redraw } from './dom.js'
import { bytes, list, nodeColor, plural, sentence, shellQuote } from './format.js'
import { button, messageBar, runChange } from './forms.js'
import { ringPicture } from './ring_picture.js'
import { viewState } from './router.js'
import { isAdmin } from './session.js'
import { isDown, refresh, state } from './state.js'
import { headline, loading, nodeDot, table } from './widgets.js'

// The change being planned, by node name. It survives a visit to another page.
const draft = { add: new Set(), remove: new Set(), weights: new Map() }
let plan = null // the result of the latest dry run
let planProblem = null
let isPlanning = false // a dry run is in progress, so plan is that of an earlier draft
let latestDryRun = 0

export function page() {
  if (!state.cluster || !state.ring) return loading()
  const view = viewState('ring', () => ({}))
  if (state.ring.phase !== 'stable') return progress(view)
  if (!isAdmin()) {
    return [headline('The ring is stable.', 'Only an admin can change it.'), memberTable()]
  }
  return [
    headline(
      'Plan a ring change',
      'Add or remove nodes, or change their weights. Nothing changes until you confirm the plan.',
    ),
    h('div', { class: 'planner' },
      memberTable(),
      h('section', { class: 'card', 'aria-live': 'polite' }, planCard(view), messageBar(view)),
    ),
  ]
}

function isDraftEmpty() {
  return draft.add.size + draft.remove.size + draft.weights.size === 0
}

function draftRequest() {
  const weights = [...draft.weights].map(([name, weight]) => [name, { weight }])
  return { add: [...draft.add], remove: [...draft.remove], set: Object.fromEntries(weights) }
}

function draftText() {
  const parts = []
  if (draft.add.size > 0) {
    parts.push(`${list([...draft.add])} ${draft.add.size > 1 ? 'join' : 'joins'}`)
  }
  if (draft.remove.size > 0) {
    parts.push(`${list([...draft.remove])} ${draft.remove.size > 1 ? 'leave' : 'leaves'}`)
  }
  for (const [name, weight] of draft.weights) parts.push(`${name} gets weight ${weight}`)
  return parts.join(', ')
}

function clearDraft() {
  draft.add.clear()
  draft.remove.clear()
  draft.weights.clear()
  replan()
}

function toggle(names, name) {
  if (names.has(name)) names.delete(name)
  else names.add(name)
  replan()
}

function setWeight(member, weight) {
  if (weight === member.weight) draft.weights.delete(member.name)
  else draft.weights.set(member.name, weight)
  replan()
}

/** Requests the plan for the current draft. Responses for earlier drafts are ignored. */
async function replan() {
  latestDryRun++
  const thisDryRun = latestDryRun
  isPlanning = true
  const result = isDraftEmpty() ? { plan: null, problem: null } : await dryRun()
  if (thisDryRun !== latestDryRun) return
  plan = result.plan
  planProblem = result.problem
  isPlanning = false
  redraw()
}

async function dryRun() {
  try {
    const response = await send('POST', '/v1/cluster/ring', { ...draftRequest(), dry_run: true })
    return { plan: response.plan, problem: null }
  } catch (problem) {
    return { plan: problem.document.plan ?? null, problem }
  }
}

/** How many partition replicas a member has now, and after the planned change. */
function shareOf(member) {
  const planned = plan?.nodes.find((node) => node.id === member.id)
  if (planned) return { before: planned.partitions_before, after: planned.partitions_after }
  return { before: member.partitions, after: draft.remove.has(member.name) ? 0 : member.partitions }
}

const columns = [
  { title: 'Node' },
  { title: 'Weight' },
  { title: 'Replicas, before and after', class: 'grow' },
  { title: 'Partitions', class: 'number' },
  { title: 'Change', isHidden: true },
]

function memberTable() {
  const { members } = state.cluster
  const largestShare = Math.max(1, ...members.flatMap((member) => Object.values(shareOf(member))))
  const rows = members.map((member) => memberRow(member, largestShare))
  return h('section', { class: 'card table' },
    table('Nodes and their shares of the ring', columns, rows),
  )
}

function memberRow(member, largestShare) {
  const { before, after } = shareOf(member)
  const bar = (share, kind) =>
    h('span', { class: `bar-of ${kind}`, style: { width: `${(100 * share) / largestShare}%` } })
  const bars = h('span', { class: 'bars', style: { '--c': nodeColor(member.name) } },
    bar(before, 'before'),
    bar(after, 'after'),
  )
  return h('tr', { key: member.id },
    h('th', { scope: 'row' },
      nodeDot(member.name),
      member.name,
      isDown(member) && h('span', { class: 'state bad' }, 'unreachable'),
    ),
    h('td', { class: 'weight' }, member.state !== 'none' && weightControl(member)),
    h('td', { class: 'grow' }, bars),
    h('td', { class: 'number' }, after),
    h('td', { class: 'number' }, isAdmin() && membershipButton(member)),
  )
}

function weightControl(member) {
  if (!isAdmin()) return member.weight
  const weight = draft.weights.get(member.name) ?? member.weight
  const isLeaving = draft.remove.has(member.name)
  return [
    button('−', () => setWeight(member, weight - 1), {
      disabled: isLeaving || weight <= 1,
      'aria-label': `less weight for ${member.name}`,
    }),
    h('b', {}, weight),
    button('+', () => setWeight(member, weight + 1), {
      disabled: isLeaving,
      'aria-label': `more weight for ${member.name}`,
    }),
  ]
}

function membershipButton({ name, state: membership }) {
  if (membership === 'none') {
    return button(draft.add.has(name) ? 'Undo' : 'Add', () => toggle(draft.add, name))
  }
  return button(draft.remove.has(name) ? 'Keep' : 'Remove', () => toggle(draft.remove, name))
}

function planCard(view) {
  if (isDraftEmpty()) return joinInstructions()
  if (isPlanning) return h('p', { class: 'soft' }, 'Planning …')

  const cancelButton = button('Cancel', clearDraft)
  const refusals = plan?.refused?.length ? plan.refused : planProblem && [planProblem.message]
  if (refusals) {
    return [
      h('h2', { class: 'warn' }, 'This change is not possible'),
      refusals.map((reason) => h('p', {}, sentence(reason))),
      cancelButton,
    ]
  }

  const exceedsMinimum = plan.minimum_moves > 0 && plan.moves > plan.minimum_moves
  const minimumText = exceedsMinimum
    ? `; the minimum is ${plan.minimum_moves}.`
    : ', which is the minimum.'
  return [
    h('h2', {}, draftText()),
    h('p', {},
      h('b', {}, `${bytes(plan.bytes)} to transfer`),
      `: ${plan.moves} partition replicas${minimumText}`,
    ),
    h('p', {}, sentence(plan.redundancy)),
    h('p', { class: 'soft' }, 'Risk:'),
    h('ul', { class: 'soft' }, plan.risk.map((risk) => h('li', {}, risk))),
    h('p', { class: 'actions' },
      button('Start', () => startChange(view), { class: 'main' }),
      cancelButton,
    ),
  ]
}

function startChange(view) {
  return runChange(view, async () => {
    const detail = `${draftText()}. ${bytes(plan.bytes)} will be transferred. You can cancel the change until it is complete.`
    if (!(await confirmed({ question: 'Change the ring?', detail, action: 'Start' }))) return
    try {
      await send('POST', '/v1/cluster/ring', { ...draftRequest(), plan: plan.id })
    } catch (problem) {
      replan() // the reviewed plan may be out of date
      throw problem
    }
    clearDraft()
    refresh()
  })
}

function joinInstructions() {
  const { members } = state.cluster
  const isSecured = members.some((member) => member.secret)
  const isLoopback = members.every((member) => /^(127\.|\[::1\]|localhost:)/.test(member.http))
  const machine = isLoopback ? 'the same machine' : 'another machine'
  const dead = members.filter(isDown).map((member) => member.name)
  const outlook = dead.length === 0
    ? 'A new node joins automatically.'
    : h('span', { class: 'warn' },
      `A new node waits while a member is dead: bring back or remove ${list(dead)} first.`,
    )
  return [
    h('h2', {}, 'Add a node'),
    h('p', {}, outlook, ` Run this on ${machine}:`),
    h('pre', { class: 'code' }, joinCommand({ isLoopback, isSecured })),
    isSecured && h('p', { class: 'soft' }, './secret is the file with the secret of this cluster.'),
  ]
}

/** The command that starts another node. */
function joinCommand({ isLoopback, isSecured }) {
  const { cluster, members, regions } = state.cluster
  const node = isLoopback
    ? nextLoopbackNode(members)
    : { identity: '--data ./data', host: '0.0.0.0', port: 7070 }
  const seeds = members.filter((member) => member.health === 'alive').slice(0, 3)
  const lines = [
    'rondo serve',
    node.identity,
    `--cluster ${shellQuote(cluster)}`,
    `--http ${node.host}:${node.port}`,
    `--peer ${node.host}:${node.port + 1}`,
    `--gossip ${node.host}:${node.port + 2}`,
    `--join ${shellQuote(seeds.map((member) => member.gossip).join(','))}`,
  ]
  if (regions.length > 1 || regions[0].name !== 'default') lines.push(`--region ${regions[0].name}`)
  if (isSecured) lines.push('--secret-file ./secret')
  else if (!isLoopback) lines.push('--insecure')
  return lines.join(' \\\n  ')
}

/** A name and three consecutive ports that no member uses. */
function nextLoopbackNode(members) {
  let number = members.length + 1
  while (members.some((member) => member.name === `n${number}`)) number++

  const portOf = (address) => Number(address.split(':').at(-1))
  const addresses = members.flatMap((member) => [member.http, member.peer, member.gossip])
  const usedPorts = new Set(addresses.map(portOf))
  let port = portOf(members[0].http)
  while ([0, 1, 2].some((offset) => usedPorts.has(port + offset))) port += 10

  const host = members[0].http.replace(/:\d+$/, '')
  return { identity: `--name n${number} --data ./n${number}`, host, port }
}

/** A change that is in progress. */
function progress(view) {
  const change = state.ring.change ?? {}
  const doneFraction = change.bytes_total ? change.bytes_done / change.bytes_total : 0
  const rateText = change.bytes_per_s ? `, ${bytes(change.bytes_per_s)}/s` : ''
  const receivers = (change.nodes ?? []).filter((node) =>
    node.expected_bytes || node.replica_groups_left,
  )
  const details = h('section', { class: 'card' },
    h('progress', { max: 1, value: doneFraction, 'aria-label': 'Data moved' }),
    h('p', {},
      h('b', {}, `${Math.floor(100 * doneFraction)} %`),
      ` of ${bytes(change.bytes_total)} moved${rateText}`,
    ),
    h('ul', { class: 'movers' }, receivers.map(receiverItem)),
    change.waits_for?.map((reason) => h('p', { class: 'soft' }, `Waiting: ${reason}.`)),
    messageBar(view),
    isAdmin() &&
      h('p', { class: 'actions' }, button('Cancel the change', () => cancelChange(view))),
  )
  return [
    headline('The ring is changing.', state.health?.ring_message),
    h('div', { class: 'overview' }, h('section', { class: 'card' }, ringPicture()), details),
  ]
}

function receiverItem(node) {
  return h('li', { key: node.id },
    nodeDot(node.name),
    h('b', {}, node.name),
    ` ${node.state}, received ${bytes(node.received_bytes)}`,
    node.replica_groups_left > 0 && `, ${plural(node.replica_groups_left, 'partition')} to go`,
    node.error && h('span', { class: 'warn' }, ` ${node.error}`),
  )
}

function cancelChange(view) {
  return runChange(view, async () => {
    const question = {
      question: 'Cancel this change?',
      detail: 'The previous ring is restored. No writes are lost.',
      action: 'Cancel the change',
    }
    if (!(await confirmed(question))) return
    await send('DELETE', '/v1/cluster/ring/change')
    refresh()
  })
}
