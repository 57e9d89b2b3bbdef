/** Sends the records of loggers: shortened if they exceed a datagram, and no faster than the sockets take them. */
'use strict'

const { TextEncoder } = require('./builtins.js').util
const { lacking } = require('./scope.js')
const { VERSION } = require('./tracing.js')
const { NAME_BYTES_MAX } = require('./wire.js')

const SERVICE = 'service.name'
/** The field that marks a shortened record. */
const TRUNCATED = 'metlog.truncated'
/** These are never cut or left out, because a part of a name or ID would be another one. */
const WHOLE = [SERVICE, VERSION, 'trace_id', 'span_id', TRUNCATED]
/** Room kept in a datagram for the type, the timestamp, trace IDs and lengths. */
const RESERVED_BYTES = 100
/** The most that a string's length takes on the wire. */
const LENGTH_BYTES = 3
/** A field is left out rather than cut below this. */
const VALUE_BYTES_MIN = 256
/** A destination that takes nothing for this long is no longer waited for. It is below pino's own limit at exit. */
const STUCK_AFTER_MS = 5_000

/**
 * @typedef {object} LogRecord
 * @property {string} payload
 * @property {Map<string, string>} fields
 * @property {number} [severity]
 * @property {string} [logger]
 * @property {number} [timestamp]
 */

/**
 * @typedef {InstanceType<typeof import('./client.js').Client>} Client
 */

/**
 * Like `client.message`, but for a record that must arrive whatever its size.
 * @param {Client} client
 * @param {LogRecord} record
 */
function sendRecord(client, { payload, fields, severity, logger, timestamp }) {
  const { pipe, settings } = client
  if (pipe === undefined || settings === undefined) return
  const isPartOfService = logger !== undefined && settings.logger !== '' && settings.logger !== logger
  if (isPartOfService && !fields.has(SERVICE)) fields.set(SERVICE, settings.logger)
  let added = Math.min(size(logger ?? ''), NAME_BYTES_MAX + LENGTH_BYTES)
  for (const text of lacking(settings.fields)) added += size(text)
  const fitted = fit(payload, fields, pipe.datagram.room - RESERVED_BYTES - added)
  /** @type {any} */
  const options = { type: 'log', severity, logger, timestamp, fields: fitted.fields }
  client.message(fitted.payload, options)
}

/** @param {string} text */
function size(text) {
  return Buffer.byteLength(text) + LENGTH_BYTES
}

/**
 * Leaves out fields, and cuts the longest values, until a record fits.
 * @param {string} payload
 * @param {Map<string, string>} fields
 * @param {number} room
 */
function fit(payload, fields, room) {
  let total = size(payload)
  for (const [key, value] of fields) total += size(key) + size(value)
  if (total <= room) return { payload, fields }
  const all = [...fields.set(TRUNCATED, 'true')]
  const whole = all.filter(([key, value]) => WHOLE.includes(key) && size(value) <= 2 * VALUE_BYTES_MIN)
  for (const [key, value] of whole) room -= size(key) + size(value)
  const kept = select(
    all.filter((field) => !whole.includes(field)),
    Math.floor(room / 2)
  )
  for (const [key] of kept) room -= size(key)
  const limit = limitOf([size(payload), ...kept.map(([, value]) => size(value))], room)
  for (const field of kept) field[1] = cut(field[1], limit)
  return { payload: cut(payload, limit), fields: new Map([...kept, ...whole]) }
}

/**
 * The fields that fit if their values are cut. Top-level keys take turns, so a long list displaces no others.
 * @param {[string, string][]} fields
 * @param {number} room
 */
function select(fields, room) {
  const valueBytes = Math.min(VALUE_BYTES_MIN, Math.floor(room / 4))
  /** @type {Map<string, number>} */
  const seen = new Map()
  const turns = fields.map((field) => {
    const [topLevel] = field[0].split(/[.[]/, 1)
    const turn = seen.get(topLevel) ?? 0
    seen.set(topLevel, turn + 1)
    return { field, turn }
  })
  const kept = new Set()
  for (const { field } of turns.sort((one, other) => one.turn - other.turn)) {
    const needed = size(field[0]) + Math.min(size(field[1]), valueBytes)
    if (needed > room) continue
    room -= needed
    kept.add(field)
  }
  return fields.filter((field) => kept.has(field))
}

/**
 * The largest size to which the longest values can be cut so that all fit.
 * @param {number[]} sizes
 * @param {number} room
 */
function limitOf(sizes, room) {
  let left = sizes.length
  for (const one of sizes.sort((a, b) => a - b)) {
    if (left === 1 || one * left > room) break
    room -= one
    left -= 1
  }
  return Math.floor(room / left)
}

/**
 * @param {string} text
 * @param {number} limit
 */
function cut(text, limit) {
  if (size(text) <= limit) return text
  const { read } = new TextEncoder().encodeInto(text, new Uint8Array(Math.max(limit - size('…'), 0)))
  return `${text.slice(0, read)}…`
}

/** @type {WeakSet<object>} */
const stuck = new WeakSet()

/**
 * Returns a promise if the client's queue is half full, which resolves once it has been sent. A destination that
 * takes nothing is not waited for again until it has caught up, so that the logger's own buffer stays bounded. Nothing
 * is waited for once the client or the process ends.
 * @param {Client} client
 * @returns {Promise<unknown> | undefined}
 */
function congestion(client) {
  if (client.pipe?.cannotWait) return undefined
  const waits = []
  for (const outlet of client.pipe?.outlets ?? []) {
    if (outlet.bytes < outlet.bytesMax / 2) stuck.delete(outlet)
    else if (!stuck.has(outlet)) waits.push(waitFor(outlet))
  }
  return waits.length === 0 ? undefined : Promise.all(waits)
}

/** @param {InstanceType<typeof import('./outlet.js').Outlet>} outlet */
async function waitFor(outlet) {
  if (!(await outlet.drained(STUCK_AFTER_MS))) stuck.add(outlet)
}

module.exports = { congestion, sendRecord }
