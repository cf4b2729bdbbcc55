// Reads an OpenAPI 3.1 document. It supports what Rondo's own document uses, in which all
// references are local.

import { shellQuote } from './format.js'

const methods = ['get', 'head', 'put', 'patch', 'post', 'delete']

/** Returns the object to which a reference points. Any other object is returned as it is. */
export function resolve(api, object) {
  if (!object.$ref) return object
  const [, , kind, name] = object.$ref.split('/')
  return api.components[kind][name]
}

/** The name of the schema to which a schema refers, or undefined. */
export function referencedName(schema) {
  return schema.$ref?.split('/').at(-1)
}

/** Lists all operations, each with its method, its path, and the parameters of both. */
export function listOperations(api) {
  return Object.entries(api.paths).flatMap(([path, item]) =>
    methods.filter((method) => item[method]).map((method) => {
      const parameters = [...(item.parameters ?? []), ...(item[method].parameters ?? [])]
      return {
        ...item[method],
        method: method.toUpperCase(),
        path,
        parameters: parameters.map((parameter) => resolve(api, parameter)),
      }
    }),
  )
}

/** The error codes that a response can have. It is empty for a success. */
export function errorCodes(response) {
  const schema = response.content?.['application/problem+json']?.schema
  return (schema?.allOf ?? []).flatMap((part) => part.properties?.code?.enum ?? [])
}

/** The limits and the default of a schema, as short phrases. */
export function constraints(schema) {
  return [
    range(schema.minimum, schema.maximum, ''),
    schema.exclusiveMinimum !== undefined && `more than ${schema.exclusiveMinimum}`,
    range(schema.minLength, schema.maxLength, 'length '),
    range(schema.minItems, schema.maxItems, 'length '),
    schema.format ?? schema.contentEncoding,
    schema.default !== undefined && `default ${JSON.stringify(schema.default)}`,
  ].filter(Boolean)
}

function range(least, most, prefix) {
  if (least !== undefined && most !== undefined) return `${prefix}${least} to ${most}`
  if (least !== undefined) return `${prefix}${least} or more`
  if (most !== undefined) return `${prefix}up to ${most}`
  return null
}

/** A command that sends an operation to a node, with the examples of its parameters and body. */
export function curlCommand(operation, baseURL) {
  let path = operation.path
  const query = new URLSearchParams()
  for (const parameter of operation.parameters.filter((parameter) => 'example' in parameter)) {
    if (parameter.in === 'path') path = path.replace(`{${parameter.name}}`, parameter.example)
    else query.set(parameter.name, parameter.example)
  }

  const words = ['curl']
  if (operation.method === 'HEAD') words.push('--head')
  else if (operation.method !== 'GET') words.push('-X', operation.method)
  words.push(shellQuote(baseURL + path + (query.size > 0 ? `?${query}` : '')))

  const [content] = Object.entries(operation.requestBody?.content ?? {})
  if (content) {
    const [type, { example }] = content
    words.push('-H', shellQuote(`Content-Type: ${type === '*/*' ? 'application/json' : type}`))
    words.push('-d', shellQuote(exampleBody(example)))
  }
  return words.join(' ')
}

/** The argument of curl's -d. A body that cannot have an example, like sealed users, is a file. */
function exampleBody(example) {
  if (example === undefined) return '@body.json'
  return typeof example === 'string' ? example.trimEnd() : JSON.stringify(example)
}
