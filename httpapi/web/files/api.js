// Requests to the node that serves this page. The page has the rights of whoever logs in, and no
// others: it sends the name and the password itself, so the browser never adds them to what other
// pages ask for. They are forgotten when the tab is closed.

const loginKey = 'rondo-login' // in the storage of the tab

export class Problem extends Error {
  constructor(status, detail, document) {
    super(detail)
    Object.assign(this, { status, document })
  }
}

let login = sessionStorage.getItem(loginKey)

let clockAhead = 0 // how far the node's clock is ahead of this machine's, in milliseconds

/** The time by the node's clock: that of this machine may be wrong. */
export const nodeTime = () => Date.now() + clockAhead

export const user = () => login && atob(login).split(':')[0]

/** Takes a name and a password for all later requests; without a name, forgets them. */
export function setUser(name, password) {
  if (name) {
    login = btoa(String.fromCharCode(...new TextEncoder().encode(name + ':' + password)))
    sessionStorage.setItem(loginKey, login)
  } else {
    login = null
    sessionStorage.removeItem(loginKey)
  }
}

/** Sends a request, and returns the answer if it is a success. */
export async function ask(path, { method = 'GET', headers = {}, body, signal } = {}) {
  if (login) headers = { ...headers, Authorization: 'Basic ' + login }
  let answer
  try {
    answer = await fetch(path, {
      method, headers, body, credentials: 'omit', cache: 'no-store',
      signal: signal ?? AbortSignal.timeout(70_000),
    })
  } catch (e) {
    throw new Problem(0, e.name === 'AbortError' ? 'given up' : 'the node does not answer')
  }
  const date = Date.parse(answer.headers.get('Date')) // without it, a proxy has answered
  if (date) clockAhead = date - Date.now()
  if (answer.ok) return answer
  let problem = {}
  try {
    problem = await answer.json()
  } catch { /* a proxy has answered */ }
  throw new Problem(answer.status, problem.detail
    ?? `the answer is ${answer.status} ${answer.statusText}`, problem)
}

export const get = async (path, options) => (await ask(path, options)).json()

export const send = async (method, path, document) => (await ask(path, {
  method, headers: { 'Content-Type': 'application/json' }, body: document
    && JSON.stringify(document),
})).json()
