/**
 * Fields that messages share: those of the process, and those of a *scope*, which is a function call, job or request.
 *
 * A scope follows the asynchronous context. `bind` changes the scope itself, so that a field outlasts the `await` of the
 * function that has bound it.
 */
'use strict'

const { AsyncLocalStorage } = require('./builtins.js').asyncHooks
const { shared } = require('./shared.js')
const { asText, flat } = require('./values.js')
const { warnOnce } = require('./warn.js')

/**
 * Flattened fields by the key that they were given under, so that a new value replaces all parts of a nested one. Such a
 * map is never changed.
 * @typedef {ReadonlyMap<string, string[]>} Shared
 */

/** @type {Shared} */
const NONE = new Map()
/** @type {import('node:async_hooks').AsyncLocalStorage<{ fields: Shared }>} */
const current = new AsyncLocalStorage()
/** False until a scope has had a field. So long, no call looks for a scope. */
let isUsed = false

/**
 * Runs a sync or async function, whose messages get these fields, and returns its result.
 * @template T
 * @param {object} fields
 * @param {() => T} run
 */
function scope(fields, run) {
  return withFields(merged(scopeFields(), fields), run)
}

/**
 * Adds fields for the rest of the current request or scope. `null` removes one.
 * @param {object} fields
 */
function bind(fields) {
  const held = current.getStore()
  if (held === undefined) warnOnce('metlog: `bind` does nothing outside a scope: add the middleware, or use `scope`')
  else held.fields = merged(held.fields, fields)
}

/**
 * Runs a function in a scope that has only these fields, whatever context it is called in.
 * @template T
 * @param {Shared} fields
 * @param {() => T} run
 */
function withFields(fields, run) {
  return current.run({ fields }, run)
}

/** The current scope's fields, including those of the scopes around it. */
function scopeFields() {
  return isUsed ? (current.getStore()?.fields ?? NONE) : NONE
}

/**
 * @param {Shared} outer
 * @param {object} fields
 */
function merged(outer, fields) {
  isUsed = true
  try {
    return new Map([...outer, ...readFields(fields)])
  } catch (error) {
    warnOnce(`metlog: ignored the fields of a scope: ${/** @type {Error | undefined} */ (error)?.name}`)
    return outer
  }
}

/**
 * The entries of an object or a `Map`.
 * @param {object} [fields]
 */
function entriesOf(fields) {
  return fields instanceof Map ? [...fields] : Object.entries(fields ?? {})
}

/**
 * Converts fields now, so that later changes to their values have no effect.
 * @param {object} fields
 * @returns {Shared}
 */
function readFields(fields) {
  return new Map(entriesOf(fields).map((entry) => [asText(entry[0]), flat(new Map([entry]))]))
}

/**
 * The fields of the process and the current scope that a message lacks.
 * @param {Shared} ofProcess
 * @param {any} [own] the message's fields
 * @param {string[]} [pairs] the same, flattened
 * @returns {string[]} key, value, …
 */
function lacking(ofProcess = NONE, own = undefined, pairs = []) {
  const added = []
  const ofScope = scopeFields()
  for (const [key, group] of ofScope === NONE ? ofProcess : new Map([...ofProcess, ...ofScope])) {
    if (has(own, key)) continue
    for (let i = 0; i < group.length; i += 2) {
      if (indexOfKey(pairs, group[i]) < pairs.length) continue
      const at = indexOfKey(added, group[i])
      added[at] = group[i]
      added[at + 1] = group[i + 1]
    }
  }
  return added
}

/**
 * The length if the key is not there.
 * @param {string[]} pairs
 * @param {string} key
 */
function indexOfKey(pairs, key) {
  let at = 0
  while (at < pairs.length && pairs[at] !== key) at += 2
  return at
}

/**
 * @param {any} own
 * @param {string} key
 */
function has(own, key) {
  const value = own instanceof Map ? own.get(key) : own && Object.hasOwn(own, key) ? own[key] : undefined
  return value !== undefined && value !== null
}

module.exports = shared('scope', { NONE, bind, entriesOf, lacking, readFields, scope, scopeFields, withFields })
