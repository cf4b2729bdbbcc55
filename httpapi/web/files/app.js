// The application shell: the header, the login form, and the choice of the page.
//
// To add a page, add a line to `pages`. Its module exports page(route), which returns the content
// and is called again after each redraw(). See dom.js, router.js and state.js.

import { baseURL, clearCredentials, loginName, setCredentials } from './api.js'
import * as clusterPage from './cluster.js'
import { h, mount, redraw, render } from './dom.js'
import { sentence, shellQuote, time } from './format.js'
import { healthBadge } from './health.js'
import { keyHash, parseKey } from './keys.js'
import { mayLeave, resetView, route } from './router.js'
import { currentUser, isAdmin, mayObserve, maySeeBucketStatistics } from './session.js'
import { refresh, startPolling, state } from './state.js'
import { copyButton, loading } from './widgets.js'

// The pages, in the order of the navigation. All but the first are loaded on demand. apiPath is
// what the footer shows as a curl command; a module can export apiPath(route) instead. A page is
// for users who may observe the cluster, unless isAllowed says otherwise. One that is nested
// is reached from another page, and not from the navigation.
const pages = [
  { id: '', name: 'Cluster', apiPath: '/v1/history', module: clusterPage },
  { id: 'nodes', name: 'Node', isNested: true, load: () => import('./node.js') },
  { id: 'events', name: 'Events', apiPath: '/v1/events', load: () => import('./events.js') },
  { id: 'data', name: 'Data', isAllowed: () => true, load: () => import('./data.js') },
  {
    id: 'users',
    name: 'Users',
    apiPath: '/v1/users',
    isAllowed: isAdmin,
    load: () => import('./users.js'),
  },
  { id: 'backups', name: 'Backups', apiPath: '/v1/backups', load: () => import('./backups.js') },
  { id: 'ring', name: 'Ring', apiPath: '/v1/cluster/ring', load: () => import('./ring.js') },
  {
    id: 'consistency',
    name: 'Consistency',
    isAllowed: maySeeBucketStatistics,
    load: () => import('./consistency.js'),
  },
]
if (document.documentElement.hasAttribute('data-play')) {
  const apiPath = '/v1/kv/play/counter?r=quorum&receipt=full'
  pages.push({ id: 'play', name: 'Play', apiPath, load: () => import('./play.js') })
}

let wantsToLogIn = false // on a node that also serves requests without credentials

function allowedPages() {
  if (!currentUser) return []
  return pages.filter(({ isAllowed = mayObserve }) => isAllowed())
}

function showsLoginForm() {
  return wantsToLogIn || state.problem?.status === 401
}

function renderApp() {
  // An address that the user may not open leads to the first page that they may.
  const allowed = allowedPages()
  const requested = allowed.find((page) => page.id === route().page)
  const current = requested ?? allowed[0]
  const currentRoute = requested ? route() : { page: current?.id, path: [], query: '' }

  document.title = [current?.name, state.cluster?.cluster ?? 'Rondo'].filter(Boolean).join(' – ')
  render(document.getElementById('top'), header(current))
  render(document.getElementById('page'), content(current, currentRoute))
}

function content(page, currentRoute) {
  if (showsLoginForm()) return loginForm()
  if (!page) return state.problem ? problemBar(state.problem) : loading()
  if (!page.module) loadModule(page)
  return [
    state.problem && problemBar(state.problem),
    page.hasFailedToLoad &&
      h('p', { class: 'bar bad', role: 'alert' },
        'This page could not be loaded. Reload it to try again.',
      ),
    page.module &&
      h('div', { key: `page ${page.id}`, class: 'page' }, page.module.page(currentRoute)),
    page.module && curlFooter(page.module.apiPath?.(currentRoute) ?? page.apiPath),
  ]
}

async function loadModule(page) {
  if (page.isRequested) return
  page.isRequested = true
  try {
    page.module = await page.load()
  } catch {
    // Browsers remember that an import has failed, so another attempt would fail as well.
    page.hasFailedToLoad = true
  }
  redraw()
}

function header(current) {
  const clusterName = state.cluster?.cluster
  const showsName = Boolean(clusterName) && clusterName.toLowerCase() !== 'rondo'
  const brand = h('a', { class: 'brand', href: '#/' },
    h('img', { src: 'console/icon.svg', alt: '', width: 22, height: 22 }),
    'Rondo',
    showsName && h('span', { class: 'soft' }, clusterName),
  )
  if (showsLoginForm() || !current) return brand

  const link = (page) =>
    h('a', { key: page.id, href: `#/${page.id}`, 'aria-current': page === current && 'page' },
      page.name,
    )
  return [
    brand,
    mayObserve() && healthBadge(),
    h('nav', { 'aria-label': 'Pages' }, allowedPages().filter((page) => !page.isNested).map(link)),
    openKeyForm(),
    h('a', { class: 'soft', href: 'docs', title: 'API reference' }, 'API'),
    sessionButton(),
  ]
}

function sessionButton() {
  function showLoginForm() {
    wantsToLogIn = true
    redraw()
  }
  const props = { class: 'quiet session' }
  if (currentUser.name) {
    return h('button', { ...props, onclick: logOut }, `${currentUser.name}, log out`)
  }
  return !isAdmin() && h('button', { ...props, onclick: showLoginForm }, 'Log in')
}

function openKeyForm() {
  function openKey(event) {
    event.preventDefault()
    const [bucket, ...key] = event.target.elements.key.value.trim().split('/')
    event.target.reset()
    if (!bucket) return
    location.hash = keyHash(bucket, parseKey(key.join('/')))
  }

  return h('form', { role: 'search', onsubmit: openKey },
    h('input', {
      name: 'key',
      placeholder: 'Open a key: carts/alice',
      'aria-label': 'Open a key, such as carts/alice',
      autocomplete: 'off',
      spellcheck: 'false',
    }),
  )
}

async function logOut() {
  if (!(await mayLeave())) return
  resetView()
  clearCredentials()
  location.hash = ''
  location.reload() // forgets everything that the user has seen
}

function loginForm() {
  function logIn(event) {
    event.preventDefault()
    const { name, password } = event.target.elements
    if (name.value !== loginName()) resetView() // it has what another user has seen
    setCredentials(name.value, password.value)
    wantsToLogIn = false
    refresh()
  }

  return h('form', { key: 'login', class: 'card login', onsubmit: logIn },
    h('h1', {}, 'Log in to Rondo'),
    h('p', { class: 'soft' },
      'Log in as a user of this cluster. The password stays in this tab. ',
      'The first password of admin is in the file that the nodes have as ',
      h('code', {}, 'RONDO_ADMIN_PASSWORD_FILE'),
      '. Without that file, create a user with ',
      h('code', {}, 'rondo user add NAME --admin --secret-file FILE'),
    ),
    loginName() && h('p', { class: 'bad', role: 'alert' }, sentence(state.problem?.message)),
    h('label', {},
      'Name',
      h('input', { name: 'name', autocomplete: 'username', required: true, autofocus: true }),
    ),
    h('label', {},
      'Password',
      h('input', {
        name: 'password',
        type: 'password',
        autocomplete: 'current-password',
        required: true,
      }),
    ),
    h('button', { class: 'main' }, 'Log in'),
  )
}

function problemBar(problem) {
  const since = state.lastResponse ? `No response since ${time(state.lastResponse)}: ` : ''
  return h('p', { class: 'bar bad', role: 'alert' },
    `${since}${problem.message}. Retrying.`,
    otherNodeLinks(),
  )
}

function isOwnAddress(address) {
  return address === location.host || address === location.host.replace(/^localhost:/, '127.0.0.1:')
}

/** Links to this view on some other nodes, first those that were alive at the last response. */
function otherNodeLinks() {
  const maxLinks = 5
  const members = state.cluster?.members ?? []
  // Behind a load balancer or a published port, the browser may not reach advertised addresses.
  if (!members.some(({ http }) => isOwnAddress(http))) return null
  const others = members.filter(({ http }) => http && !isOwnAddress(http))
  others.sort((a, b) => Number(b.health === 'alive') - Number(a.health === 'alive'))
  if (others.length === 0) return null
  const link = ({ name, http }, index) => [
    index > 0 && ', ',
    h('a', { href: `${location.protocol}//${http}/${location.hash}` }, `${name} (${http})`),
  ]
  return [' Every node serves this console: ', others.slice(0, maxLinks).map(link), '.']
}

/** The command that shows the same information in a terminal. */
function curlFooter(path) {
  if (!path) return null
  const user = loginName() ? `-u ${shellQuote(loginName())} ` : ''
  // curl would expand brackets and braces to several URLs.
  const url = baseURL + path.replace(/[[\]{}]/g, encodeURIComponent)
  const command = `curl ${user}${shellQuote(url)}`
  return h('footer', {},
    h('span', { class: 'soft' }, 'Show this with curl'),
    h('code', {}, command),
    copyButton(command),
  )
}

mount(renderApp)
startPolling()
