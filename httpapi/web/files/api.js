// HTTP client for the node that serves the console. The console sets the Authorization header
// itself, so the browser never attaches the credentials to requests from other pages. They are
// kept in session storage, and discarded when the tab is closed.

/** The node's URL, with the path prefix of a proxy if there is one, and without a final slash. */
export const baseURL = location.origin + location.pathname.replace(/\/[^/]*$/, '')

// One origin may serve several clusters, which must not receive each other's passwords.
const credentialsKey = `rondo-login ${baseURL}`

// Longer than the longest timeout that a node accepts, so that its own error arrives first.
const timeoutMs = 70_000

/** A failed request. */
export class Problem extends Error {
  /**
   * status is the HTTP status, or 0 if there was no response. document is the problem document of
   * the API; it is empty if the response had none.
   */
  constructor(status, detail, document = {}) {
    super(detail)
    this.status = status
    this.document = document
  }

  /** Whether a write that failed like this may have been applied, or may be applied later. */
  get hasUnknownOutcome() {
    if (this.document.outcome) return this.document.outcome === 'unknown'
    return this.status === 0 || this.status >= 500
  }
}

let credentials = sessionStorage.getItem(credentialsKey) // NAME:PASSWORD in base64, or null
let nodeClockAheadMs = 0

/** The current time on the node's clock, in milliseconds. The browser's clock may be wrong. */
export function nodeTime() {
  return Date.now() + nodeClockAheadMs
}

/** The name that was entered in the login form, or null. */
export function loginName() {
  return credentials && atob(credentials).split(':')[0]
}

/** Sets the credentials for later requests. */
export function setCredentials(name, password) {
  const encoded = new TextEncoder().encode(`${name}:${password}`)
  credentials = btoa(String.fromCharCode(...encoded))
  sessionStorage.setItem(credentialsKey, credentials)
}

export function clearCredentials() {
  credentials = null
  sessionStorage.removeItem(credentialsKey)
}

/** Sends a request. Returns the response if it is successful, and throws a Problem otherwise. */
export async function request(
  path,
  { method = 'GET', headers = {}, body = undefined, hasTimeout = true } = {},
) {
  if (method !== 'GET' && path.startsWith('/v1/')) headers = { ...headers, ...(await ticketHeader()) }
  const authorization = credentials ? { Authorization: `Basic ${credentials}` } : {}
  /** @type {RequestInit} */
  const options = {
    method,
    headers: { ...headers, ...authorization },
    body,
    credentials: 'omit',
    cache: 'no-store',
    // @ts-ignore: TypeScript 4.8 does not know this method.
    signal: hasTimeout ? AbortSignal.timeout(timeoutMs) : null,
  }
  let response
  try {
    response = await fetch(baseURL + path, options)
  } catch {
    throw new Problem(0, 'the node is unreachable')
  }

  const date = Date.parse(response.headers.get('Date'))
  if (date) nodeClockAheadMs = date - Date.now()
  if (response.ok) return response

  // An error from a proxy is not a problem document.
  const document = await response.json().catch(() => ({}))
  const detail = document.detail ?? `HTTP ${response.status} ${response.statusText}`
  throw new Problem(response.status, detail, document)
}

/** If a connection breaks, the browser sends a write again. With a ticket, only one copy is applied. */
async function ticketHeader() {
  try {
    return { 'Rondo-Ticket': (await get('/v1/ticket')).ticket }
  } catch (problem) {
    if (problem.document.code === 'not_found') return {} // a node that awaits its upgrade
    problem.document.outcome = 'not_applied'
    throw problem
  }
}

/** Reads the JSON body of a response. Throws a Problem if the connection breaks. */
export async function readJSON(response) {
  try {
    return await response.json()
  } catch {
    throw new Problem(0, 'the response is incomplete')
  }
}

/** Sends a GET request, and returns the JSON response. */
export async function get(path) {
  return readJSON(await request(path))
}

/** Sends a request with an optional JSON body, and returns the JSON response. */
export async function send(method, path, document) {
  const headers = { 'Content-Type': 'application/json' }
  const body = document && JSON.stringify(document)
  return readJSON(await request(path, { method, headers, body }))
}
