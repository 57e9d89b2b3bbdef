/**
 * The client that applications call. Calls never wait for I/O or throw, except for an invalid configuration. Each
 * returns an `Outcome`, which is safe to ignore: losses are counted and reported to the listener.
 */
'use strict'

const { Captured, environmentStopsStatsd, passes, settings: check } = require('./config.js')
const { Outcome } = require('./outcome.js')
const { Pipe, now } = require('./pipe.js')
const { NONE, lacking, scopeFields } = require('./scope.js')
const { severityOf } = require('./severity.js')
const { current, spanClass } = require('./tracing.js')
const {
  asText, cleanMember, cleanName, decimal, flat, isError, isRecord, number, propertiesOf, tagSection,
} = require('./values.js')
const { shared } = require('./shared.js')

const { FILTERED, SAMPLED_OUT, OFF } = Outcome
/** The range of `Date`; in µs it fits the wire's 64 bits. */
const TIMESTAMP_MS_MAX = 8.64e15
const NOTHING = Object.freeze([])

/** The default client's `statsd` option, if it has one. It overrides the environment. */
let statsdSwitch
/** The clients that are on. */
const clients = new Set()
/** The open captures. The last one gets what any client sends. */
const captures = []

class Client {
  constructor(config) {
    this.pipe = undefined
    // What the application has configured, and what is in effect. They differ during a capture.
    this.configured = undefined
    this.settings = undefined
    this.environmentStopsStatsd = false
    if (config) this.configure(config)
  }

  /** Replaces the configuration and flushes the old queue. An invalid one throws a `ConfigError` and changes nothing. */
  configure(config) {
    this.apply(check(config))
  }

  /** Without settings, the client is off, except during a capture: a test needs no `init`. */
  apply(configured) {
    if (configured === undefined && captures.length === 0) {
      this.close()
      return
    }
    const settings = captures.length === 0 ? configured : captured(configured ?? check({ statsd: true }), captures.at(-1))
    const before = this.pipe
    this.configured = configured
    this.settings = settings
    // Reading the environment is too slow to do in each call.
    this.environmentStopsStatsd = environmentStopsStatsd()
    this.pipe = new Pipe(settings)
    clients.add(this)
    if (before) this.pipe.backlogs = before.backlogs
    const fields = settings.fields.size === 0 ? undefined : [...settings.fields.values()].flat()
    this.plain = { severity: settings.severity, type: settings.type, tokens: NOTHING, payload: '', fields }
    if (before) before.close()
  }

  /** Sends a message of the default type. `tokens` are strings that classify it; `payload` is its text. */
  send(tokens, payload = '', fields = undefined) {
    const { pipe } = this
    if (pipe === undefined || pipe.outlets.length === 0) return OFF
    const isPlain = fields === undefined && typeof payload === 'string' && isTexts(tokens)
    if (!isPlain || this.settings.filters !== undefined || current.getStore() || scopeFields() !== NONE) {
      return this.message(payload, { tokens, fields })
    }
    const { plain } = this
    plain.tokens = tokens
    plain.payload = payload
    return pipe.push(plain)
  }

  /** Sends a message with optional metadata. `timestamp` is a `Date` or Unix milliseconds. */
  message(payload = '', options = undefined) {
    const { pipe, settings } = this
    if (pipe === undefined || pipe.outlets.length === 0) return OFF
    try {
      const { type, tokens = NOTHING, fields, severity, logger, timestamp } = options ?? {}
      const kind = type === undefined ? settings.type : asText(type)
      const understood = severityOf(severity ?? settings.severity)
      const level = understood ?? settings.severity
      if (settings.filters !== undefined && !passes(settings.filters, kind, level)) {
        pipe.stats.filtered += 1
        return FILTERED
      }
      const own = logger === undefined ? undefined : asText(logger)
      let pairs = fields ? flat(fields) : undefined
      if (understood === undefined) pairs = [...(pairs ?? NOTHING), 'severity', asText(severity)]
      if (typeof payload === 'object' && isError(payload)) {
        const properties = propertiesOf(payload).flatMap(([key, value]) => [`error.${key}`, asText(value)])
        pairs = [...(pairs ?? NOTHING), ...properties]
      }
      return pipe.push({
        timestamp: timestamp === undefined ? undefined : micros(timestamp),
        severity: level,
        type: kind,
        logger: own === settings.logger ? undefined : own,
        tokens: typeof tokens === 'string' ? [tokens] : Array.from(tokens, asText),
        payload: asText(payload),
        fields: withIds(withShared(settings.fields, fields, pairs)),
      })
    } catch {
      return pipe.dropInvalid()
    }
  }

  /** Starts a child of `parent`, or else of the current span. `end()` sends it. */
  span(name, options) {
    const Span = spanClass()
    return new Span(this, name, options)
  }

  /** Runs a sync or async function in a new span, and returns its result. */
  trace(name, options, run = options) {
    const span = this.span(name, typeof options === 'function' ? undefined : options)
    return span.run(() => observe(() => run(span), () => span.end(), (error) => span.exception(error).end()))
  }

  /** The fraction of new traces to sample; 0 while the client is off. */
  get sampling() {
    return this.pipe === undefined || this.pipe.outlets.length === 0 ? 0 : this.settings.sampling
  }

  /** Now, in µs since 1970. */
  now() {
    return now()
  }

  /** Queues an ended span. Called by `Span.end`. */
  sendSpan(span) {
    const { pipe } = this
    if (pipe === undefined || pipe.outlets.length === 0) return OFF
    try {
      return pipe.push(span, 'pushSpan')
    } catch {
      return pipe.dropInvalid()
    }
  }

  /** Increments a counter. Here and below, `rate` is the fraction of calls that are sent, or `{ rate, tags }`. */
  incr(name, count = 1, rate = 1) {
    if (!this.sendsStatsd()) return OFF
    if (count === 1 && rate === 1 && typeof name === 'string') return this.line(`${cleanName(name)}:1|c`)
    return this.value(name, count, 'c', rate)
  }

  /** Adds `count` to a counter. */
  count(name, count, rate = 1) {
    return this.value(name, count, 'c', rate)
  }

  /** Decrements a counter. */
  decr(name, count = 1, rate = 1) {
    return this.value(name, number(count) && -count, 'c', rate)
  }

  /** Sets a gauge. A negative value is preceded by 0, because a sign alone means a delta. */
  gauge(name, value, rate = 1) {
    return this.valued(value, rate, (text, _share, tags) => {
      const line = (amount) => `${cleanName(name)}:${amount}|g${tags}`
      return text.startsWith('-') ? `${line(0)}\n${this.settings.statsdPrefix}${line(text)}` : line(text)
    })
  }

  /** Adds `delta` to a gauge. A change has no tags, because with tags a signed number sets the gauge. */
  gaugeDelta(name, delta) {
    return this.valued(delta, 1, (text) => `${cleanName(name)}:${text.startsWith('-') ? '' : '+'}${text}|g`)
  }

  /** Records a duration in milliseconds. */
  timing(name, milliseconds, rate = 1) {
    return this.isTimed(name) ? this.value(name, milliseconds, 'ms', rate) : OFF
  }

  /** Records a histogram sample, such as a size. */
  histogram(name, value, rate = 1) {
    return this.value(name, value, 'h', rate)
  }

  /** Adds a member to a set. The listener counts distinct members. `null` and `undefined` are none, and are filtered. */
  set(name, member, rate = 1) {
    if ((member === undefined || member === null) && this.sendsStatsd()) {
      this.pipe.stats.filtered += 1
      return FILTERED
    }
    return this.valued(0, rate, (_text, _share, tags) => `${cleanName(name)}:${cleanMember(member)}|s${tags}`)
  }

  /** Starts a timer. Its `stop()` sends and returns the elapsed milliseconds. */
  timer(name, rate = 1) {
    const began = performance.now()
    let result
    return {
      stop: () => {
        if (result === undefined) {
          result = elapsed(began)
          this.timing(name, result, rate)
        }
        return result
      },
    }
  }

  /** Times a sync or async function, and returns its result. Each call is sampled independently. */
  time(name, run, rate = 1) {
    const { stop } = this.timer(name, rate)
    return observe(run, stop, stop)
  }

  /** Resolves to true once everything queued has been sent, or to false after `timeoutMs`. */
  async flush(timeoutMs = undefined) {
    return this.pipe === undefined || this.pipe.flush(timeoutMs)
  }

  /** Flushes, then turns the client off. */
  async close() {
    const { pipe } = this
    pipe?.takeBacklogs()
    this.pipe = undefined
    this.configured = undefined
    clients.delete(this)
    return pipe === undefined || pipe.close()
  }

  /** Returns running totals. */
  stats() {
    return { ...EMPTY_STATS, ...(this.pipe && this.pipe.stats) }
  }

  value(name, value, kind, rate) {
    const make = (text, share, tags) =>
      `${cleanName(name)}:${text}|${kind}${share < 1 ? `|@${decimal(share)}` : ''}${tags}`
    return this.valued(value, rate, make)
  }

  valued(value, rate, make) {
    const { pipe } = this
    if (!this.sendsStatsd()) return OFF
    const text = number(value)
    let tags = ''
    try {
      if (isRecord(rate)) {
        // Tags that are given without their key would be lost in silence.
        if (Object.keys(rate).some((key) => key !== 'rate' && key !== 'tags')) return pipe.dropInvalid()
        tags = tagSection(rate.tags)
        rate = rate.rate
      }
    } catch {
      return pipe.dropInvalid()
    }
    const share = typeof rate === 'number' ? rate : Number(number(rate ?? 1))
    if (text === undefined || Number.isNaN(share)) return pipe.dropInvalid()
    return share >= 1 || Math.random() < share ? this.line(make(text, share, tags)) : SAMPLED_OUT
  }

  line(text) {
    const { statsdPrefix } = this.settings
    return this.pipe.pushLine(statsdPrefix === '' ? text : statsdPrefix + text)
  }

  sendsStatsd() {
    if (this.pipe?.statsdOutlet === undefined) return false
    return !this.settings.followsSwitch || (statsdSwitch ?? !this.environmentStopsStatsd)
  }

  isTimed(name) {
    const { settings } = this
    return settings !== undefined && !settings.disabledTimers.has('*') && !settings.disabledTimers.has(name)
  }
}

/** The client behind the module's functions. Its `statsd` option also applies to clients that have none. */
class DefaultClient extends Client {
  apply(configured) {
    super.apply(configured)
    statsdSwitch = configured === undefined || configured.followsSwitch ? undefined : configured.statsdDestination !== undefined
  }

  /** Runs a sync or async function, and resolves to what all clients would have sent meanwhile. */
  async capture(run) {
    const sent = new Captured()
    const { configured } = this
    const redirect = () => {
      for (const client of clients) client.pipe.takeBacklogs()
      for (const client of [...clients]) if (client !== this) client.apply(client.configured)
      this.apply(configured)
    }
    captures.push(sent)
    try {
      redirect()
      await run(sent)
    } finally {
      captures.splice(captures.indexOf(sent), 1)
      redirect()
    }
    return sent
  }
}

/** Changes only where things go. */
function captured(settings, sent) {
  const where = { captured: sent, isLocal: true }
  return { ...settings, destinations: [where], statsdDestination: settings.statsdDestination && where, isCaptured: true }
}

const EMPTY_STATS = Object.freeze({
  queued: 0, statsdQueued: 0, filtered: 0, dropped: 0, oversize: 0, datagrams: 0, statsdDatagrams: 0, sendErrors: 0,
}) // prettier-ignore

/** Adds the fields of the process and the current scope to `pairs`, which are a message's `own` fields, flattened. */
function withShared(ofProcess, own, pairs) {
  if (ofProcess.size === 0 && scopeFields() === NONE) return pairs
  const out = lacking(ofProcess, own, pairs)
  for (const text of pairs ?? NOTHING) out.push(text)
  return out
}

/** Adds the current span's IDs to a message's fields, unless they are already set. */
function withIds(fields) {
  const span = current.getStore()
  if (span === undefined) return fields
  const out = fields || []
  const has = (name) => out.some((key, i) => i % 2 === 0 && key === name)
  if (!has('trace_id')) out.push('trace_id', span.context.traceId)
  if (!has('span_id')) out.push('span_id', span.context.spanId)
  return out
}

function isTexts(tokens) {
  if (!Array.isArray(tokens)) return false
  for (let i = 0; i < tokens.length; i += 1) if (typeof tokens[i] !== 'string') return false
  return true
}

/** Milliseconds, rounded to whole microseconds. */
function elapsed(began) {
  return Math.round((performance.now() - began) * 1_000) / 1_000
}

function micros(timestamp) {
  const milliseconds = timestamp instanceof Date ? timestamp.getTime() : Number(timestamp)
  if (!(Math.abs(milliseconds) <= TIMESTAMP_MS_MAX)) throw new RangeError('invalid timestamp')
  return Math.round(milliseconds * 1_000)
}

/**
 * Calls `run`, then `done` or `failed` once it has settled. A thenable is replaced by a promise: lazy ones, such as
 * query builders, run again on each `then`, and a rejection that the caller ignores must stay unhandled.
 */
function observe(run, done, failed) {
  const succeed = (value) => {
    done()
    return value
  }
  const fail = (error) => {
    failed(error)
    throw error
  }
  try {
    const result = run()
    if (typeof result?.then !== 'function') return succeed(result)
    return new Promise((resolve, reject) => result.then(resolve, reject)).then(succeed, fail)
  } catch (error) {
    return fail(error)
  }
}

module.exports = shared('client', { Client, DefaultClient, Outcome })
