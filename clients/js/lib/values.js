/** Converts callers' payloads, tokens, fields, metric names and numbers into the values that are sent. */
'use strict'

const { EventEmitter } = require('./builtins.js').events
const { inspect } = require('./builtins.js').util

/** Containers nested deeper than this are not opened. */
const DEPTH_MAX = 16
/** No frame holds more nested items than this, so traversal stops here. */
const ITEMS_MAX = 32_768
/** Stands in for a container that contains itself. */
const CYCLE = '<cycle>'
/** The most causes that an error's stack shows. */
const CAUSES_MAX = 16
/** Delimiters of the statsd line format. */
// eslint-disable-next-line no-control-regex
const SPECIAL = /[:|@#\u0000-\u001f\u007f]/g
// eslint-disable-next-line no-control-regex
const HAS_SPECIAL = /[:|@#\u0000-\u001f\u007f]/
// eslint-disable-next-line no-control-regex
const SPECIAL_IN_TAG = /[|,#\u0000-\u001f\u007f]/g

/** A value as text; never throws. */
function asText(value) {
  if (typeof value === 'string') return value
  if (typeof value === 'number') return Number.isFinite(value) ? decimal(value) : nameOf(value)
  try {
    if (value instanceof Uint8Array) return Buffer.from(value).toString()
    if (value === undefined) return 'null'
    if (isError(value)) return stackOf(value)
    if (value instanceof Date) return value.toISOString()
    if (typeof value !== 'object' || value === null || hasOwnText(value)) return String(value)
    if (value instanceof EventEmitter) return `[${value.constructor.name}]`
    const copy = snapshot(value)
    if (typeof copy === 'string') return copy
    return JSON.stringify(copy, (_key, item) => (typeof item === 'bigint' ? String(item) : item))
  } catch {
    return '<object>'
  }
}

/** True for an error, also one of another realm, as under Jest. */
function isError(value) {
  return value instanceof Error || Object.prototype.toString.call(value) === '[object Error]'
}

/** An error's stack, followed by those of its causes and of the errors that it aggregates. */
function stackOf(error) {
  const errors = new Set([error])
  for (const one of errors) {
    const causes = [one?.cause, ...(Array.isArray(one?.errors) ? one.errors.filter(isError) : [])]
    for (const cause of causes) {
      if (cause !== undefined && cause !== null && errors.size <= CAUSES_MAX) errors.add(cause)
    }
  }
  const describe = (one) => {
    if (typeof one.stack === 'string' && one.stack !== '') return one.stack
    return typeof one === 'object' && !isError(one) ? inspect(one, { depth: 0 }) : String(one)
  }
  return Array.from(errors, describe).join('\nCaused by: ')
}

/** An error's `code` and the like. Objects are left out, because they may hold a request with its credentials. */
function propertiesOf(error) {
  const isPlain = (value) => ['string', 'number', 'boolean', 'bigint'].includes(typeof value)
  return Object.entries(error).filter(([key, value]) => isPlain(value) && !['message', 'stack', 'cause'].includes(key))
}

/** True for an object that can describe itself, such as a URL. */
function hasOwnText(value) {
  if (Array.isArray(value) || ArrayBuffer.isView(value) || typeof value.toString !== 'function') return false
  // An object of another realm has that realm's `Object.prototype`.
  let root = value
  while (Object.getPrototypeOf(root) !== null) root = Object.getPrototypeOf(root)
  return value.toString !== root.toString
}

/**
 * What stands for an object: its items as an array, its entries as a `Map`, or a value that is sent as text. Emitters,
 * such as requests and sockets, are not opened, since they lead to most of the process.
 */
function contents(value) {
  if (typeof value !== 'object' || value === null || Array.isArray(value) || value instanceof Map) return value
  if (value instanceof Uint8Array || value instanceof Date || isError(value)) return value
  const own = typeof value.toJSON === 'function' ? value.toJSON() : value
  if (typeof own !== 'object' || own === null || Array.isArray(own)) return own
  if (own instanceof Set || (ArrayBuffer.isView(own) && 'length' in own)) return Array.from(own)
  if (!isRecord(own) && (hasOwnText(own) || own instanceof EventEmitter)) return own
  return new Map(Object.entries(own))
}

function nameOf(value) {
  return Number.isNaN(value) ? 'NaN' : value > 0 ? 'inf' : '-inf'
}

/** A finite number: the shortest digits that read back as the same number, without an exponent. */
function decimal(value) {
  const text = Object.is(value, -0) ? '-0' : String(value)
  const found = /^(-?)(\d)(?:\.(\d+))?e([+-]\d+)$/.exec(text)
  if (found === null) return text
  const [, sign, first, more = '', exponent] = found
  const digits = first + more
  const point = 1 + Number(exponent)
  if (point <= 0) return `${sign}0.${'0'.repeat(-point)}${digits}`
  return sign + digits.padEnd(point, '0')
}

/**
 * Flattens fields to `[key, value, …]`: nested objects become dotted keys, and array items `key[0]`. `null` and
 * `undefined` give no field.
 */
function flat(fields) {
  const out = []
  const visited = { items: 0 }
  const entries = fields instanceof Map ? fields.entries() : Object.entries(fields)
  for (const [key, value] of entries) add(out, asText(key), value, [fields], visited)
  return out
}

function add(out, key, value, ancestors, visited) {
  // Past the limit, each top-level field still gets one item, so that a shortened record can keep it.
  if (visited.items > ITEMS_MAX && (ancestors.length > 1 || out.length > 4 * ITEMS_MAX)) return
  visited.items += 1
  if (typeof value !== 'object' || value === null) {
    if (value !== undefined && value !== null) out.push(key, asText(value))
    return
  }
  if (ancestors.includes(value) || ancestors.length > DEPTH_MAX) {
    out.push(key, ancestors.includes(value) ? CYCLE : '<object>')
    return
  }
  try {
    const inside = contents(value)
    const deeper = [...ancestors, value]
    if (Array.isArray(inside)) {
      if (inside.length === 0) out.push(key, '[]')
      inside.forEach((item, i) => add(out, `${key}[${i}]`, item, deeper, visited))
    } else if (inside instanceof Map) {
      if (inside.size === 0) out.push(key, '{}')
      for (const [inner, item] of inside) add(out, `${key}.${asText(inner)}`, item, deeper, visited)
    } else if (inside !== undefined && inside !== null) {
      out.push(key, asText(inside))
      if (isError(value)) for (const [inner, item] of propertiesOf(value)) out.push(`${key}.${inner}`, asText(item))
    }
  } catch {
    // A getter or `toJSON` has thrown, which costs only this value.
    out.push(key, '<object>')
  }
}

/**
 * Copies a span attribute into plain values, so that no application code runs while a datagram is half written.
 * Throws if a getter does, or if there are too many nested items.
 */
function snapshot(value, ancestors = [], budget = { items: ITEMS_MAX }) {
  budget.items -= 1
  if (budget.items < 0) throw new RangeError('too many nested items')
  if (value === null || (typeof value !== 'object' && typeof value !== 'function')) return value
  if (ancestors.includes(value)) return CYCLE
  if (value instanceof Uint8Array) return Buffer.from(value)
  if (ancestors.length >= DEPTH_MAX) return '<object>'
  const copy = (item) => snapshot(item, [...ancestors, value], budget)
  const inside = contents(value)
  if (Array.isArray(inside)) return Array.from(inside, copy)
  if (inside instanceof Map) return Object.fromEntries(Array.from(inside, ([key, item]) => [asText(key), copy(item)]))
  return asText(inside)
}

/** Truncates a string to `most` characters, ending in an ellipsis. Other values pass through. */
function clip(value, most) {
  return typeof value === 'string' && value.length > most ? `${value.slice(0, most - 1)}…` : value
}

/** True for a plain object. */
function isRecord(value) {
  if (typeof value !== 'object' || value === null) return false
  const prototype = Object.getPrototypeOf(value)
  return prototype === Object.prototype || prototype === null
}

/** Replaces delimiters in a metric name. */
function cleanName(name) {
  const text = asText(name)
  return HAS_SPECIAL.test(text) ? text.replaceAll('::', '.').replace(SPECIAL, '_') : text
}

/** Replaces delimiters in a set member. */
function cleanMember(member) {
  return asText(member).replace(SPECIAL, '_')
}

/**
 * Formats tags as DogStatsD's section of a line. They are an object, a `Map`, or a list of pairs or of whole tags such
 * as `region:eu`. A tag whose value is `null` or `undefined` is left out.
 */
function tagSection(tags) {
  const clean = (value) => asText(value).replace(SPECIAL_IN_TAG, '_')
  const pair = ([key, value]) =>
    value === undefined || value === null ? [] : `${clean(key).replace(/[:=]/g, '_')}:${clean(value)}`
  const items = typeof tags === 'string' ? [tags] : tags?.[Symbol.iterator] ? [...tags] : Object.entries(tags ?? {})
  const text = items.flatMap((item) => (Array.isArray(item) ? pair(item) : clean(item))).join(',')
  return text === '' ? '' : `|#${text}`
}

/** Formats a number for statsd. Returns `undefined` unless it is a finite number. */
function number(value) {
  if (typeof value === 'bigint') return value.toString()
  if (typeof value === 'boolean') return value ? '1' : '0'
  const converted = typeof value === 'number' ? value : typeof value === 'string' && value.trim() ? Number(value) : NaN
  return Number.isFinite(converted) ? decimal(converted) : undefined
}

module.exports = {
  DEPTH_MAX, asText, cleanMember, cleanName, clip, decimal, flat, isError, isRecord, number, propertiesOf, snapshot,
  stackOf, tagSection,
} // prettier-ignore
