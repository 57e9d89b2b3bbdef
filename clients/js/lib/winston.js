/**
 * A winston transport that turns each record into a message.
 *
 *     winston.createLogger({ transports: [new MetlogTransport()] })
 *
 * It implements winston's interface itself, so that this package needs no dependency.
 */
'use strict'

const { Writable } = require('./builtins.js').stream
const { clearInterval, setInterval } = require('./builtins.js').timers
const metlog = require('./index.js')
const { readTime, take, withUniqueKeys, withoutColours } = require('./json_lines.js')
const { congestion, sendRecord } = require('./records.js')
const { NONE, scopeFields, withFields } = require('./scope.js')
const { rankLevel, severityOfWord, warnOfLevel } = require('./severity.js')
const { asText, flat, isError, stackOf } = require('./values.js')

/** A record's level as it was logged, whatever a format has made of `level`. */
const LEVEL = Symbol.for('level')
/** The arguments of a call after its text. */
const SPLAT = Symbol.for('splat')
/** The error that a record is a copy of. */
const ERROR = Symbol('error')
/** How often a transport checks whether its logger still keeps records. */
const BACKLOG_CHECK_MS = 1_000
/** winston's formats write a time without a zone in local time, which is then better taken from the clock. */
const WITH_ZONE = /(?:Z|[+-]\d\d:?\d\d)$/

/** @typedef {Record<string | symbol, any>} Info */
/** @typedef {import('node:stream').Transform & { level: string, levels: Record<string, number> }} Logger */

/**
 * The fields of the scope in which a record was logged.
 * @type {WeakMap<object, import('./scope.js').Shared>}
 */
const scopes = new WeakMap()
/** The loggers whose records are noted there. */
const remembering = new WeakSet()

/**
 * In a burst, winston keeps records, and passes them on later in the context of any request. So a record's scope is
 * noted when it enters the logger, and again for what the logger's format has made of it.
 * @param {any} logger
 */
function rememberScopes(logger) {
  const { write, _transform: transform, push } = logger
  if (remembering.has(logger) || typeof transform !== 'function') return
  remembering.add(logger)

  let formatting = NONE
  /** @type {(info: object, fields: import('./scope.js').Shared) => void} */
  const note = (info, fields) => {
    if (fields === NONE) scopes.delete(info)
    else if (Object(info) === info) scopes.set(info, fields)
  }
  // A child logger inherits these, and calls its parent's `write`.
  /** @type {(this: unknown, info: object, ...rest: unknown[]) => unknown} */
  logger.write = function (info, ...rest) {
    note(info, scopeFields())
    return write.call(this, info, ...rest)
  }
  /** @type {(this: unknown, info: object, ...rest: unknown[]) => unknown} */
  logger._transform = function (info, ...rest) {
    formatting = scopes.get(info) ?? NONE
    return transform.call(this, info, ...rest)
  }
  /** @type {(this: unknown, info: object, ...rest: unknown[]) => unknown} */
  logger.push = function (info, ...rest) {
    note(info, formatting)
    return push.call(this, info, ...rest)
  }
}

class MetlogTransport extends Writable {
  /**
   * Ends the wait for the socket, if there is one.
   * @type {(() => void) | undefined}
   */
  #resume
  /** @type {Set<() => void> | undefined} */
  #backlogs

  /** @param {import('./winston').Options} [options] */
  constructor({ client = metlog.client, level, silent, format, handleExceptions, handleRejections } = {}) {
    super({ objectMode: true })
    /** @type {any} */
    this.client = client
    this.level = level
    this.silent = silent
    this.format = format
    this.handleExceptions = handleExceptions
    this.handleRejections = handleRejections
    /** @type {Logger | undefined} */
    this.parent = undefined
    this.once('pipe', (logger) => {
      this.parent = /** @type {any} */ (logger)
      rememberScopes(logger)
    })
  }

  /**
   * @param {Info} info
   * @param {string} _encoding
   * @param {() => void} done
   */
  _write(info, _encoding, done) {
    this.#watchBacklog()
    if (this.accepts(info)) this.log(info, done)
    else done()
  }

  /** Lets the client take the logger's records when it ends. An idle transport withdraws, so that it can be freed. */
  #watchBacklog() {
    const backlogs = this.client.pipe?.backlogs
    if (backlogs === undefined || backlogs === this.#backlogs) return
    this.#backlogs = backlogs.add(this.#handOver)
    const timer = setInterval(() => {
      if (this.writableLength > 0 || this.parent?.readableLength) return
      clearInterval(timer)
      backlogs.delete(this.#handOver)
      if (this.#backlogs === backlogs) this.#backlogs = undefined
    }, BACKLOG_CHECK_MS)
    timer.unref?.()
  }

  /** Sends the records that winston has kept, for this transport or for a slower one, without waiting. */
  #handOver = () => {
    try {
      this.#resume?.()
      // Reading passes a record to all transports, also to one that has asked for a pause.
      while (this.parent?.readableLength && this.parent.read() !== null);
    } catch {
      // A format or another transport has thrown, which must not change how the process ends.
      const left = (this.parent?.readableLength ?? 0) + (this.parent?.writableLength ?? 0)
      for (let count = 0; count < left; count += 1) this.client.pipe?.dropInvalid()
    }
  }

  /** @param {Info} info */
  accepts(info) {
    if (this.silent || (info.exception === true && !this.handleExceptions)) return false
    if (this.parent === undefined) return true
    const { levels, level } = this.parent
    return levels[info[LEVEL]] <= levels[this.level ?? level]
  }

  /**
   * Sends a record. In a burst, `done` waits for the socket, and winston keeps the later records meanwhile.
   * @param {Info} info
   * @param {() => void} [done]
   */
  log(info, done = () => {}) {
    try {
      const formatted = this.format ? this.format.transform({ ...plain(info) }, this.format.options) : info
      const send = () => formatted && sendRecord(this.client, recordOf(formatted, this.parent?.levels))
      const fields = this.parent === undefined ? scopeFields() : (scopes.get(info) ?? NONE)
      if (fields === scopeFields()) send()
      else withFields(fields, send)
    } catch {
      this.client.pipe?.dropInvalid()
    }
    const wait = congestion(this.client)
    if (wait === undefined) {
      done()
      return
    }
    let isWaiting = true
    const resume = () => {
      if (!isWaiting) return
      isWaiting = false
      done()
    }
    this.#resume = resume
    wait.then(resume)
  }

  /** @param {() => void} done */
  _final(done) {
    this.client.flush().then(() => done())
  }
}

/**
 * winston passes on an error that was logged as it is, and copying would lose what it does not enumerate.
 * @param {Info} info
 * @returns {Info}
 */
function plain(info) {
  return isError(info) ? { ...info, message: info.message, stack: info.stack, cause: info.cause, [ERROR]: info } : info
}

/**
 * The severity of a level whose name is none.
 * @param {string} label
 * @param {Record<string, number>} levels
 */
function rankOf(label, levels) {
  if (!Object.hasOwn(levels, label)) return undefined
  const { severity, isGuess } = rankLevel(levels, levels[label], -1)
  if (isGuess) warnOfLevel(label)
  return severity
}

/**
 * @param {Info} info
 * @param {Record<string, number>} [levels] those of the logger
 */
function recordOf(info, levels = {}) {
  const given = plain(info)
  const label = asText(given[LEVEL] ?? given.level)
  const named = severityOfWord(label)
  const severity = named ?? rankOf(label, levels)
  const entries = new Map(Object.entries(given))
  entries.delete('message')
  if (named !== undefined) entries.delete('level')
  if (typeof given.stack === 'string') {
    entries.delete('stack')
    entries.delete('cause')
    // The members of an `AggregateError` are not enumerable, so no copy has them.
    const { errors } = given[ERROR] ?? given[SPLAT]?.[0] ?? given
    entries.set('exception.stacktrace', stackOf({ errors, ...given }))
  }
  const strings = flat(entries)
  /** @type {[string, string][]} */
  const fields = []
  for (let at = 0; at < strings.length; at += 2) fields.push([strings[at], strings[at + 1]])
  const timestamp = take(fields, [['timestamp']], (text) => (WITH_ZONE.test(text) ? readTime(text) : undefined))
  return { payload: withoutColours(asText(given.message ?? '')), severity, timestamp, fields: withUniqueKeys(fields) }
}

module.exports = { MetlogTransport }
