// The page of one node, at #/nodes/NAME or #/nodes/ID. The node that serves the console relays the
// requests, so the browser need not reach the other one.

import { get, nodeTime } from './api.js'
import { chart } from './chart.js'
import { latencyLines, nodeLink, requestLines } from './cluster.js'
import { h } from './dom.js'
import { bytes, count, duration, latency, plural, sentence } from './format.js'
import { checkbox, pollView } from './forms.js'
import { impairmentsOf, memberBadge } from './health.js'
import { formatKey, keyFromJSON } from './keys.js'
import { viewState } from './router.js'
import { currentHealth, isDown, state, withTimes } from './state.js'
import { factList, headline, loading, table, titleBar } from './widgets.js'

const pollIntervalMs = 4000

function findMember({ path: [wanted] }) {
  return state.cluster?.members.find(({ name, id }) =>
    [encodeURIComponent(name), id].includes(wanted),
  )
}

export function apiPath(route) {
  return findMember(route) && `/v1/node?node=${route.path[0]}`
}

export function page(route) {
  if (!state.cluster) return !state.problem && loading()
  const member = findMember(route)
  if (!member) {
    return headline('The cluster has no such node.', h('a', { href: '#/' }, 'Show all nodes'))
  }

  const view = viewState(`node ${member.id}`, () => pollView({ id: member.id }, load, pollIntervalMs))
  const hasFailed = isDown(member) || Boolean(view.pollProblem)
  const status = currentHealth() && !hasFailed ? view.status : null
  return [
    titleBar({ crumbs: [['Cluster', '#/']], title: member.name, subtitle: memberBadge(member) }),
    view.pollProblem && warning(sentence(view.pollProblem.message)),
    status && !status.ready && warning(`Not ready: ${status.reason}.`),
    impairmentsOf(member)
      .filter(impairment => !status || !impairment.affects.includes('clients'))
      .map(impairment => warning(sentence(impairment.message))),
    h('div', { class: 'columns' },
      identityCard(member, status),
      status && [storageCard(status), charts(view.points)],
      status && [peersCard(status), settingsCard(view, status)],
    ),
    view.isLoading && loading(),
  ]
}

async function load(view) {
  const [status, history] = await Promise.all([
    get(`/v1/node?node=${view.id}`),
    get(`/v1/history?node=${view.id}`),
  ])
  view.status = status
  view.points = withTimes(history.points)
}

function warning(text) {
  return h('p', { class: 'bar message warn', role: 'alert' }, text)
}

/** What the cluster knows about a node even if it is down. status may be missing. */
function identityCard(member, status) {
  return h('section', { class: 'card' },
    h('h2', {}, 'Node'),
    factList([
      ['Version', member.version || 'unknown'],
      status && ['Uptime', duration(status.uptime_s)],
      ['Region', member.zone ? `${member.region}, zone ${member.zone}` : member.region],
      ['HTTP', member.http],
      ['Peer', member.peer],
      ['Gossip', member.gossip],
      ['ID', member.id],
    ]),
  )
}

function storageCard(status) {
  const { disk } = status
  const hints = status.hints.reduce((sum, target) => sum + target.count, 0)
  const tombstones = status.tombstones
  return h('section', { class: 'card' },
    h('h2', {}, 'Storage'),
    factList([
      ['Partitions', `${count(status.partitions)}, at weight ${status.weight}`],
      ['Keys', count(status.keys)],
      ['Data', bytes(status.disk_bytes)],
      disk.total_bytes > 0 &&
        ['Free space', `${bytes(disk.free_bytes)} of ${bytes(disk.total_bytes)}`],
      ['Hints for others', count(hints)],
      ['Tombstones', (tombstones.at_least ? 'at least ' : '') + count(tombstones.waiting)],
      ['Anti-entropy', repairText(status.repair)],
      status.oversized_keys && ['Oversized keys', oversizedKeysText(status.oversized_keys)],
    ]),
  )
}

function oversizedKeysText(keys) {
  const shown = keys.slice(0, 3).map(({ bucket, key }) => `${bucket}/${formatKey(keyFromJSON(key))}`)
  return shown.join(', ') + (keys.length > shown.length ? ' and more' : '')
}

function repairText(repair) {
  if (repair.recovering > 0) return `recovering ${plural(repair.recovering, 'partition')}`
  if (repair.never_in_sync > 0) return `${plural(repair.never_in_sync, 'partition')} not compared yet`
  if (repair.max_sync_age_s === null) return 'nothing to compare'
  return `all partitions in sync within the last ${duration(repair.max_sync_age_s)}`
}

const chartOptions = [
  {
    title: 'CPU',
    lines: [{ name: 'cores', key: 'cpu', kind: 'first' }],
    unit: (cores) => cores.toFixed(2),
    least: 0.1,
  },
  {
    title: 'Memory',
    lines: [{ name: 'in use', key: 'memory_bytes', kind: 'first' }],
    unit: bytes,
    least: 1e7,
  },
  { title: 'Requests per second', lines: requestLines, unit: count, least: 10 },
  { title: 'Latency (p99)', lines: latencyLines, unit: latency, scale: 'log', least: 0.1 },
]

function charts(points) {
  const shortestRangeMs = 120_000
  const to = points.at(-1)?.t ?? nodeTime()
  const from = Math.min(points[0]?.t ?? to, to - shortestRangeMs)
  return chartOptions.map((options) => chart({ ...options, points, from, to }))
}

function peersCard({ name, peers = [] }) {
  if (peers.length === 0) return null
  const tones = { alive: 'good', unreachable: 'bad', dead: 'bad' }
  const columns = [
    { title: 'Peer' },
    { title: `As ${name} sees it` },
    { title: 'Round trip', class: 'number' },
  ]
  const row = (peer) =>
    h('tr', { key: peer.id },
      h('th', { scope: 'row' }, nodeLink(peer)),
      h('td', {}, h('span', { class: `state ${tones[peer.health]}` }, peer.health)),
      h('td', { class: 'number' }, latency(peer.round_trip_ms)),
    )
  return h('section', { class: 'card compact-table' },
    h('h2', {}, 'Latency to peers'),
    table('The latest gossip probe of each other node', columns, peers.map(row)),
  )
}

function settingsCard(view, { settings = [] }) {
  const shown = settings.filter((setting) => view.showsDefaults || setting.source !== 'default')
  const columns = [{ title: 'Setting' }, { title: 'Value' }, { title: 'Source' }]
  const row = ({ name, value, source }) =>
    h('tr', { key: name },
      h('th', { scope: 'row' }, name),
      h('td', { class: 'long' }, h('code', {}, value || '–')),
      h('td', { class: 'soft' }, source),
    )
  return h('section', { class: 'card compact-table' },
    h('div', { class: 'card-title' },
      h('h2', {}, 'Settings'),
      checkbox(view, 'showsDefaults', 'Show defaults'),
    ),
    table('The settings of this node', columns, shown.map(row)),
  )
}
