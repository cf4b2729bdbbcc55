// The application shell: the header, the login form, and the choice of the page.
//
// To add a page, add a line to `pages`. Its module exports page(route), which returns the content
// and is called again after each redraw(). See dom.js, router.js and state.js.

import { Problem, clearCredentials, loginName, setCredentials } from './api.js'
import * as clusterPage from './cluster.js'
import { h, mount, redraw, render } from './dom.js'
import { time } from './format.js'
import { mayLeave, resetView, route } from './router.js'
import { refresh, startPolling, state } from './state.js'
import { copyButton } from './widgets.js'

// The pages, in the order of the navigation. All but the first are loaded on demand. apiPath is
// what the footer shows as a curl command; a module can export apiPath(route) instead.
const pages = [
  { id: '', name: 'Cluster', apiPath: '/v1/history', module: clusterPage },
  { id: 'events', name: 'Events', apiPath: '/v1/events', load: () => import('./events.js') },
  { id: 'data', name: 'Data', load: () => import('./data.js') },
  { id: 'ring', name: 'Ring', apiPath: '/v1/cluster/ring', load: () => import('./ring.js') },
]
if (document.documentElement.hasAttribute('data-play')) {
  const apiPath = '/v1/kv/play/counter?r=quorum&receipt=full'
  pages.push({ id: 'play', name: 'Play', apiPath, load: () => import('./play.js') })
}

function renderApp() {
  const current = pages.find((page) => page.id === route().page) ?? pages[0]
  document.title = `${current.name} – ${state.cluster?.cluster ?? 'Rondo'}`
  render(document.getElementById('top'), header(current))
  render(document.getElementById('page'), content(current))
}

function content(page) {
  if (state.problem?.status === 401) return loginForm(state.problem)
  if (!page.module) loadModule(page)
  const problem = state.problem ?? page.loadProblem
  return [
    problem && problemBar(problem, page),
    page.module && h('div', { key: `page ${page.id}`, class: 'page' }, page.module.page(route())),
    page.module && curlFooter(page.module.apiPath?.(route()) ?? page.apiPath),
  ]
}

async function loadModule(page) {
  if (page.isRequested) return
  page.isRequested = true
  try {
    page.module = await page.load()
  } catch {
    // Browsers remember that an import has failed, so another attempt would fail as well.
    page.loadProblem = new Problem(0, 'This page could not be loaded. Reload it to try again.')
  }
  redraw()
}

function header(current) {
  const clusterName = state.cluster?.cluster
  const showsName = Boolean(clusterName) && clusterName.toLowerCase() !== 'rondo'
  const brand = h('a', { class: 'brand', href: '#/' },
    h('img', { src: '/console/icon.svg', alt: '', width: 22, height: 22 }),
    'Rondo',
    showsName && h('span', { class: 'soft' }, clusterName),
  )
  if (state.problem?.status === 401) return brand

  const link = (page) =>
    h('a', { key: page.id, href: `#/${page.id}`, 'aria-current': page === current && 'page' },
      page.name,
    )
  return [
    brand,
    h('nav', { 'aria-label': 'Pages' }, pages.map(link)),
    openKeyForm(),
    loginName() &&
      h('button', { class: 'quiet logout', onclick: logOut }, `${loginName()}, log out`),
  ]
}

function openKeyForm() {
  function openKey(event) {
    event.preventDefault()
    const [bucket, ...key] = event.target.elements.key.value.trim().split('/')
    event.target.reset()
    if (!bucket) return
    location.hash = `#/data/${encodeURIComponent(bucket)}/${encodeURIComponent(key.join('/'))}`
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

function loginForm(problem) {
  function logIn(event) {
    event.preventDefault()
    const { name, password } = event.target.elements
    setCredentials(name.value, password.value)
    refresh()
  }

  return h('form', { key: 'login', class: 'card login', onsubmit: logIn },
    h('h1', {}, 'Log in to Rondo'),
    h('p', { class: 'soft' },
      'Log in as a user of this cluster. The password stays in this tab. To create a user, run ',
      h('code', {}, 'rondo user add NAME --admin --secret-file FILE'),
    ),
    loginName() && h('p', { class: 'bad', role: 'alert' }, problem.message),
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

function problemBar(problem, page) {
  if (problem.status === 403) {
    const text = `User ${loginName()} has no permission to view the cluster. The keys that you can read are under Data.`
    return page.id !== 'data' && h('p', { class: 'bar soft' }, text)
  }
  if (problem === page.loadProblem) {
    return h('p', { class: 'bar bad', role: 'alert' }, problem.message)
  }
  const since = state.lastResponse ? `No response since ${time(state.lastResponse)}: ` : ''
  return h('p', { class: 'bar bad', role: 'alert' }, `${since}${problem.message}. Retrying.`)
}

/** The command that shows the same information in a terminal. */
function curlFooter(path) {
  if (!path) return null
  // A quote in a key or a user name must not end the shell's quoting.
  const user = loginName() ? `-u '${loginName().replaceAll("'", '')}' ` : ''
  const command = `curl ${user}'${location.origin}${path.replaceAll("'", '%27')}'`
  return h('footer', {},
    h('span', { class: 'soft' }, 'Equivalent command'),
    h('code', {}, command),
    copyButton(command),
  )
}

mount(renderApp)
startPolling()
