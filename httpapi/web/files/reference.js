// The API reference, which shows the node's OpenAPI document. Operations and schemas are entries
// that open on a click, or when the address names them: /docs#put, /docs#schema-Problem.

import { baseURL, get } from './api.js'
import { h, mount, redraw, render } from './dom.js'
import {
  constraints,
  curlCommand,
  errorCodes,
  listOperations,
  referencedName,
  resolve,
} from './openapi.js'
import { copyButton, headline, loading } from './widgets.js'

let api = null // the OpenAPI document
let sections = [] // each is { id, title, description, entries }
let loadError = null
let search = ''
const openEntries = new Set() // of IDs

function listSections() {
  const operations = listOperations(api)
  const tagSections = api.tags.map((tag) => ({
    id: `section-${tag.name}`,
    title: tag.name[0].toUpperCase() + tag.name.slice(1),
    description: tag.description,
    entries: operations.filter(({ tags }) => tags.includes(tag.name)).map(operationEntry),
  }))
  const schemas = Object.entries(api.components.schemas).sort(([a], [b]) => a.localeCompare(b))
  return [
    { id: 'section-overview', title: 'Overview', entries: [conventionsEntry(), errorsEntry()] },
    ...tagSections,
    { id: 'section-schemas', title: 'Schemas', entries: schemas.map(schemaEntry) },
  ]
}

// An entry is { id, method, name, summary, keywords, content }. keywords is the text that is
// searched besides the visible line. content is a function, which is called for open entries.

function conventionsEntry() {
  return {
    id: 'conventions',
    name: 'Conventions',
    summary: 'Authentication, and what all operations have in common',
    keywords: api.info.description,
    content: () => [
      paragraphs(api.info.description),
      h('p', {}, prose('To send credentials with a command below, add `-u NAME:PASSWORD`.')),
    ],
  }
}

function errorsEntry() {
  const codes = api.components.schemas.Problem.properties.code.enum
  return {
    id: 'errors',
    name: 'Errors',
    summary: 'What each error code means, and what to do about it',
    keywords: codes.join(' '),
    content: () => [
      h('p', {}, 'The body of an error is a ', schemaLink('Problem'), ' with one of these codes:'),
      h('ul', { class: 'codes' }, codes.map((code) => h('li', {}, errorLink(code)))),
    ],
  }
}

function operationEntry(operation) {
  const parameterNames = operation.parameters.map((parameter) => parameter.name)
  const codes = Object.values(operation.responses).flatMap((r) => errorCodes(resolve(api, r)))
  return {
    id: operation.operationId,
    method: operation.method,
    name: operation.path,
    summary: operation.summary,
    keywords: [operation.description, ...parameterNames, ...codes].join(' '),
    content: () => operationContent(operation),
  }
}

function schemaEntry([name, schema]) {
  return {
    id: `schema-${name}`,
    name,
    keywords: [schema.description, ...Object.keys(schema.properties ?? {})].join(' '),
    content: () => [paragraphs(schema.description), h('p', {}, typeOf(schema)), fields(schema)],
  }
}

function operationContent(operation) {
  const { parameters, requestBody, responses } = operation
  const command = curlCommand(operation, baseURL)
  return [
    paragraphs(operation.description),
    h('div', { class: 'example' }, h('pre', { class: 'code' }, command), copyButton(command)),
    parameters.length > 0 && [h('h3', {}, 'Parameters'), h('dl', {}, parameters.map(parameterRow))],
    requestBody && [
      h('h3', {}, 'Request body'),
      paragraphs(requestBody.description),
      bodies(requestBody.content),
    ],
    h('h3', {}, 'Responses'),
    h('dl', {}, Object.entries(responses).map(responseRow)),
  ]
}

/** One line of a definition list: a name with notes, and its explanation. */
function row(name, notes, ...explanation) {
  return h('div', {},
    h('dt', {},
      h('code', {}, name),
      h('small', { class: 'soft' }, notes.filter(Boolean).join(', ')),
    ),
    h('dd', {}, explanation),
  )
}

function parameterRow(parameter) {
  return row(parameter.name, [parameter.in, parameter.required && 'required'],
    paragraphs(parameter.description),
    h('p', { class: 'soft' }, typeOf(parameter.schema)),
  )
}

function responseRow([status, reference]) {
  const response = resolve(api, reference)
  const codes = errorCodes(response)
  const headerLine = ([name, header]) =>
    h('p', { class: 'soft' },
      'Header ', h('code', {}, name), ': ', prose(resolve(api, header).description),
    )
  if (codes.length > 0) {
    return row(status, [],
      paragraphs(response.description),
      h('p', { class: 'soft' }, schemaLink('Problem'), ': ', joined(codes.map(errorLink), ', ')),
    )
  }
  return row(status, [],
    paragraphs(response.description),
    Object.entries(response.headers ?? {}).map(headerLine),
    bodies(response.content),
  )
}

/** The schema and the example of a body, for each of its content types. */
function bodies(content = {}) {
  return Object.entries(content).map(([contentType, { schema = {}, example }]) => [
    h('p', { class: 'soft' }, h('code', {}, contentType), ': ', typeOf(schema)),
    fields(schema),
    example !== undefined &&
      h('pre', { class: 'code' },
        typeof example === 'string' ? example : JSON.stringify(example, null, 2),
      ),
  ])
}

/** Describes a schema in one line. Named schemas are links, so cycles need no care. */
function typeOf(schema) {
  if (schema.$ref) return schemaLink(referencedName(schema))
  const values = schema.const === undefined ? schema.enum : [schema.const]
  const alternatives = schema.oneOf ?? schema.anyOf

  /** @type {string | any[]} */
  let type = [schema.type ?? 'any value'].flat().join(' or ')
  if (values) type = joined(values.map((value) => h('code', {}, String(value))), ' | ')
  else if (alternatives) type = joined(alternatives.map(typeOf), ' or ')
  else if (schema.allOf) type = joined(schema.allOf.map(typeOf), ' and ')
  else if (schema.items) type = ['array of ', typeOf(schema.items)]
  else if (mapValues(schema)) type = ['map of ', typeOf(mapValues(schema))]

  const limits = constraints(schema)
  return [type, limits.length > 0 && ` (${limits.join(', ')})`]
}

/** The schema of an object's values if its field names are free, or null. */
function mapValues(schema) {
  return typeof schema.additionalProperties === 'object' ? schema.additionalProperties : null
}

/** Lists the fields of the objects in a schema, except for those of named schemas. */
function fields(schema) {
  const fieldRow = ([name, field]) =>
    row(name, [schema.required?.includes(name) && 'required'],
      paragraphs(field.description),
      h('p', { class: 'soft' }, typeOf(field)),
      fields(field),
    )
  const parts = schema.oneOf ?? schema.anyOf ?? schema.allOf ?? []
  return [
    schema.properties &&
      h('dl', { class: 'object' }, Object.entries(schema.properties).map(fieldRow)),
    [schema.items, mapValues(schema), ...parts].filter(Boolean).map(fields),
  ]
}

function schemaLink(name) {
  return h('a', { href: `#schema-${name}` }, name)
}

function errorLink(code) {
  return h('a', { href: `problems/${code}` }, h('code', {}, code))
}

function joined(items, separator) {
  return items.map((item, index) => [index > 0 && separator, item])
}

function paragraphs(text) {
  return text ? text.split('\n\n').map((paragraph) => h('p', {}, prose(paragraph))) : null
}

/** Text with `code` in backticks, which is all the Markdown that the document uses. */
function prose(text = '') {
  return text.split('`').map((part, index) => (index % 2 === 1 ? h('code', {}, part) : part))
}

function matchesSearch(entry) {
  const text = [entry.method, entry.name, entry.summary, entry.keywords].join(' ').toLowerCase()
  return search.toLowerCase().split(/\s+/).every((word) => text.includes(word))
}

function entryView(entry) {
  const isOpen = openEntries.has(entry.id)
  function toggle(event) {
    event.preventDefault()
    if (isOpen) openEntries.delete(entry.id)
    else openEntries.add(entry.id)
    history.replaceState(null, '', isOpen ? location.pathname : `#${entry.id}`)
    redraw()
  }

  return h('details', { key: entry.id, id: entry.id, open: isOpen },
    h('summary', { onclick: toggle },
      entry.method && h('span', { class: `method ${entry.method.toLowerCase()}` }, entry.method),
      ' ',
      h('span', { class: 'key' }, entry.name),
      ' ',
      h('span', { class: 'soft' }, entry.summary),
    ),
    isOpen && h('div', { class: 'entry' }, entry.content()),
  )
}

function sectionView(section) {
  return h('section', { key: section.id, id: section.id, class: 'card' },
    h('h2', {}, section.title, ' ', h('span', { class: 'soft' }, section.description)),
    section.entries.map(entryView),
  )
}

function header() {
  function onSearch(event) {
    search = event.target.value
    redraw()
  }
  return [
    h('a', { class: 'brand', href: './' },
      h('img', { src: 'console/icon.svg', alt: '', width: 22, height: 22 }),
      'Rondo',
    ),
    h('nav', { 'aria-label': 'Sections' },
      sections.map((section) => h('a', { href: `#${section.id}` }, section.title)),
    ),
    h('form', { role: 'search', onsubmit: (event) => event.preventDefault() },
      h('input', {
        type: 'search',
        value: search,
        placeholder: 'Search the API',
        'aria-label': 'Search the API',
        oninput: onSearch,
      }),
    ),
  ]
}

function content() {
  if (loadError) {
    return h('p', { class: 'bar bad', role: 'alert' },
      `The API reference could not be loaded: ${loadError.message}. Reload the page to try again.`,
    )
  }
  if (!api) return loading()

  const found = sections
    .map((section) => ({ ...section, entries: section.entries.filter(matchesSearch) }))
    .filter((section) => section.entries.length > 0)
  return h('div', { class: 'page' },
    headline('API reference',
      'The HTTP API of this node, from its ',
      h('a', { href: 'openapi.json' }, 'OpenAPI document'),
      '.',
    ),
    found.map(sectionView),
    found.length === 0 && h('p', { class: 'soft empty' }, 'Nothing matches the search.'),
  )
}

function renderPage() {
  render(document.getElementById('top'), header())
  render(document.getElementById('page'), content())
}

/** Opens what the address names, and scrolls to it, even if the search has hidden it. */
function showAddress() {
  const id = location.hash.slice(1)
  openEntries.add(id)
  if (id && !document.getElementById(id)) search = ''
  renderPage()
  document.getElementById(id)?.scrollIntoView()
}

mount(renderPage)
addEventListener('hashchange', showAddress)
try {
  api = await get('/openapi.json')
  sections = listSections()
} catch (error) {
  loadError = error
}
showAddress()
