/**
 * metlog in a web page or a worker, where there is no UDP: messages, counters and timers go to the listener's
 * `POST /submit/{logger}/{id}` as lines of Metlog JSON.
 *
 * An open page posts with `fetch` and retries failures; batch IDs prevent duplicates. When the page is hidden or left,
 * the queue goes to `navigator.sendBeacon`. Bodies are `text/plain`, which needs no CORS preflight.
 */

export const Outcome = Object.freeze({
  QUEUED: 'queued',
  SAMPLED_OUT: 'sampled_out',
  DROPPED: 'dropped',
  OVERSIZE: 'oversize',
  OFF: 'off',
})
const { QUEUED, SAMPLED_OUT, DROPPED, OVERSIZE, OFF } = Outcome

/** The Fetch standard's quota for a page's in-flight beacons and keepalive requests. */
const IN_FLIGHT_BYTES_MAX = 65_536
const BATCH_BYTES_DEFAULT = 16_384
const QUEUE_BYTES_DEFAULT = 262_144
const INTERVAL_MS_DEFAULT = 2_000
const RETRY_MS_MIN = 1_000
const RETRY_MS_MAX = 60_000
const CONTENT_TYPE = 'text/plain;charset=UTF-8'
/** Retryable statuses. */
const TRY_AGAIN = new Set([408, 425, 429, 500, 502, 503, 504])
const KEYS = ['url', 'logger', 'severity', 'type', 'queueBytes', 'batchBytes', 'intervalMs', 'disabledTimers', 'fields']
/** The words for each severity, from 0 to 7. */
const SEVERITIES = [
  'emergency emerg panic', 'alert', 'critical crit fatal', 'error err severe', 'warning warn', 'notice',
  'info informational information', 'debug trace fine',
].map((words) => words.split(' ')) // prettier-ignore
/** The most causes that an error's stack shows. */
const CAUSES_MAX = 16
const encoder = new TextEncoder()

/** The configuration is invalid. The message names the option. */
export class ConfigError extends Error {
  constructor(message) {
    super(message)
    this.name = 'ConfigError'
  }
}

/** Batches messages and posts them to a listener. */
export class Client {
  constructor(config) {
    this.settings = undefined
    if (config) this.configure(config)
  }

  /** Replaces the configuration. An invalid one throws a `ConfigError` and changes nothing. */
  configure(config) {
    const settings = check(config)
    if (this.settings) this.post()
    const isFirst = this.settings === undefined
    this.settings = settings
    if (!isFirst) return
    this.counts = { queued: 0, dropped: 0, oversize: 0, refused: 0, posts: 0, beacons: 0, sendErrors: 0 }
    /** Drops that the listener already knows about. */
    this.reported = 0
    /** Pending lines, and the batches made from them. */
    this.lines = []
    this.lineBytes = 0
    this.batches = []
    this.bytes = 0
    this.posting = undefined
    this.retryMs = 0
    this.alarm = undefined
    this.onHidden = () => {
      if (globalThis.document.visibilityState === 'hidden') this.leave()
    }
    this.onLeave = () => this.leave()
    if (globalThis.document) {
      globalThis.document.addEventListener('visibilitychange', this.onHidden)
      // Some browsers fire only this event when a tab is closed.
      globalThis.addEventListener('pagehide', this.onLeave)
    }
  }

  /** Sends a message of the default type. `tokens` are strings that classify it; `payload` is its text. */
  send(tokens, payload = '', fields = undefined) {
    return this.message(payload, { tokens, fields })
  }

  /** Sends a message with optional metadata. `timestamp` is a `Date` or Unix milliseconds. */
  message(payload = '', options = {}) {
    const { settings } = this
    if (settings === undefined) return OFF
    return this.put(() => {
      const { type, tokens = [], fields, severity, timestamp } = options ?? {}
      const understood = severityOf(severity ?? settings.severity)
      const given = withShared(settings.fields, asObject(fields))
      return {
        timestamp: new Date(timestamp === undefined ? Date.now() : timestamp).toISOString(),
        type: type === undefined ? settings.type : String(type),
        severity: understood ?? settings.severity,
        payload: asText(payload),
        tokens: typeof tokens === 'string' ? [tokens] : Array.from(tokens, asText),
        fields: understood === undefined ? { ...given, severity: asText(severity) } : given,
      }
    })
  }

  /** Increments the counter `<logger>.<name>`. */
  incr(name, count = 1, rate = 1) {
    return this.value('counter', name, count, rate)
  }

  /** Adds `count` to a counter. */
  count(name, count, rate = 1) {
    return this.value('counter', name, count, rate)
  }

  /** Decrements a counter. */
  decr(name, count = 1, rate = 1) {
    return this.value('counter', name, -numeric(count), rate)
  }

  /** Records a duration in milliseconds. */
  timing(name, milliseconds, rate = 1) {
    const { settings } = this
    if (settings !== undefined && (settings.disabledTimers.has('*') || settings.disabledTimers.has(name))) return OFF
    return this.value('timer', name, milliseconds, rate)
  }

  /** Starts a timer. Its `stop()` sends and returns the elapsed milliseconds. */
  timer(name, rate = 1) {
    const began = performance.now()
    const measure = () => {
      const milliseconds = elapsed(began)
      this.timing(name, milliseconds, rate)
      return milliseconds
    }
    let result
    return { stop: () => (result ??= measure()) }
  }

  /** Times a sync or async function, and returns its result. */
  time(name, run, rate = 1) {
    const { stop } = this.timer(name, rate)
    let pending
    try {
      const result = run()
      // A lazy thenable runs again on each `then`, so the caller gets a promise instead.
      if (typeof result?.then === 'function') pending = Promise.resolve(result).finally(stop)
      return pending ?? result
    } finally {
      if (!pending) stop()
    }
  }

  /** Posts the queue. Resolves to true once the listener has all of it on disk, or else to false. */
  async flush() {
    if (this.settings === undefined) return true
    const { refused } = this.counts
    do {
      this.retryMs = 0
      await (this.posting || this.post())
      if (this.retryMs > 0) return false
    } while (this.bytes > 0 || this.hasToReport)
    return this.counts.refused === refused
  }

  /** Flushes, then turns the client off. */
  async close() {
    if (this.settings === undefined) return true
    const isDone = await this.flush()
    clearTimeout(this.alarm)
    if (globalThis.document) {
      globalThis.document.removeEventListener('visibilitychange', this.onHidden)
      globalThis.removeEventListener('pagehide', this.onLeave)
    }
    this.settings = undefined
    return isDone
  }

  /** Returns running totals. `refused` is the part of `dropped` that the listener rejected permanently. */
  stats() {
    return { queued: 0, dropped: 0, oversize: 0, refused: 0, posts: 0, beacons: 0, sendErrors: 0, ...this.counts }
  }

  value(type, name, value, givenRate) {
    const { settings } = this
    if (settings === undefined) return OFF
    const number = numeric(value)
    const rate = Number(numeric(givenRate ?? 1))
    if (Number.isNaN(rate) || (typeof number !== 'bigint' && !Number.isFinite(number))) return this.drop()
    if (rate < 1 && !(rate > 0 && Math.random() < rate)) return SAMPLED_OUT
    return this.put(() => ({
      timestamp: new Date().toISOString(),
      type,
      payload: String(number),
      fields: { name: asText(name), rate: rate < 1 ? rate : undefined },
    }))
  }

  /** Puts a message into the queue. */
  put(make) {
    let line
    try {
      line = JSON.stringify(make(), plain)
    } catch {
      return this.drop()
    }
    const bytes = encoder.encode(line).length + 1
    const { batchBytes, queueBytes } = this.settings
    if (bytes > batchBytes) {
      this.counts.oversize += 1
      return this.drop(OVERSIZE)
    }
    if (this.bytes + bytes > queueBytes) return this.drop()
    this.counts.queued += 1
    if (this.lineBytes + bytes > batchBytes) this.cut()
    this.lines.push(line)
    this.lineBytes += bytes
    this.bytes += bytes
    this.arm(this.settings.intervalMs)
    return QUEUED
  }

  drop(outcome = DROPPED) {
    this.counts.dropped += 1
    this.arm(this.settings.intervalMs)
    return outcome
  }

  get hasToReport() {
    return this.reported < this.counts.dropped
  }

  /** Turns the pending lines into a batch. */
  cut() {
    if (this.lines.length === 0) return
    const { lines, lineBytes: bytes } = this
    this.batches.push({ id: newId(), body: lines.join('\n'), count: lines.length, bytes })
    this.lines = []
    this.lineBytes = 0
  }

  /** Reports drops as the counter `<logger>.metlog.dropped`. */
  report() {
    const dropped = this.counts.dropped - this.reported
    if (dropped === 0) return
    this.reported = this.counts.dropped
    const line = JSON.stringify({ type: 'counter', payload: String(dropped), fields: { name: 'metlog.dropped' } })
    if (this.lineBytes + line.length + 1 > this.settings.batchBytes) this.cut()
    this.lines.push(line)
    this.lineBytes += line.length + 1
    this.bytes += line.length + 1
  }

  /** Schedules the next post, unless one is scheduled. */
  arm(milliseconds) {
    if (this.alarm !== undefined) return
    this.alarm = setTimeout(() => {
      this.alarm = undefined
      this.post()
    }, milliseconds)
    if (typeof this.alarm === 'object' && typeof this.alarm.unref === 'function') this.alarm.unref()
  }

  /** Posts batch after batch until none is left, or one cannot be sent now. */
  post() {
    if (this.posting === undefined) {
      this.posting = this.postAll().finally(() => {
        this.posting = undefined
        if (this.settings !== undefined && (this.bytes > 0 || this.hasToReport)) this.arm(this.retryMs || this.settings.intervalMs)
      })
    }
    return this.posting
  }

  async postAll() {
    const { settings } = this
    this.report()
    this.cut()
    while (this.batches.length > 0) {
      const batch = this.batches.shift()
      const status = await this.fetch(settings, batch)
      if (status === 0 || TRY_AGAIN.has(status)) {
        this.counts.sendErrors += 1
        this.batches.unshift(batch)
        this.retryMs = Math.min(RETRY_MS_MAX, Math.max(RETRY_MS_MIN, this.retryMs * 2))
        return
      }
      this.retryMs = 0
      this.bytes -= batch.bytes
      if (status >= 400) {
        // The listener has counted these, and would reject a report too.
        this.counts.refused += batch.count
        this.counts.dropped += batch.count
        this.reported += batch.count
      }
    }
  }

  /** The status of the response; 0: there was none. */
  async fetch(settings, { id, body }) {
    this.counts.posts += 1
    try {
      const response = await fetch(settings.url + id, {
        method: 'POST',
        body,
        headers: { 'Content-Type': CONTENT_TYPE },
        credentials: 'omit',
        // Survives navigation.
        keepalive: true,
      })
      return response.status
    } catch {
      return 0
    }
  }

  /** The page may be unloading. Batches beyond the beacon quota stay queued, in case it is not. */
  leave() {
    if (this.settings === undefined) return
    this.report()
    this.cut()
    const { url } = this.settings
    const rest = this.batches.splice(0)
    while (rest.length > 0 && beacon(url + rest[0].id, rest[0].body)) {
      this.counts.beacons += 1
      this.bytes -= rest.shift().bytes
    }
    this.batches = rest
    if (rest.length > 0) this.post()
  }
}

/** Returns true if the browser has taken over delivery. */
function beacon(url, body) {
  const { navigator } = globalThis
  if (!navigator || typeof navigator.sendBeacon !== 'function') return false
  try {
    return navigator.sendBeacon(url, new Blob([body], { type: CONTENT_TYPE }))
  } catch {
    return false
  }
}

function check(given) {
  const unknown = Object.keys(given).find((key) => !KEYS.includes(key))
  if (unknown) throw new ConfigError(`\`${unknown}\` is not a metlog browser option; the options are ${KEYS.join(', ')}`)
  const { url = '', logger, type = 'metlog', disabledTimers = [] } = given
  const severity = (typeof given.severity === 'string' ? severityOf(given.severity) : undefined) ?? given.severity ?? 6
  const { queueBytes = QUEUE_BYTES_DEFAULT, batchBytes = BATCH_BYTES_DEFAULT, intervalMs = INTERVAL_MS_DEFAULT } = given
  if (typeof logger !== 'string' || logger === '') throw new ConfigError('`logger` is required: the listener files messages under it')
  if (typeof url !== 'string' || !/^(https?:\/\/[^/]+.*|\/.*|)$/.test(url)) throw new ConfigError(`\`url\` is ${JSON.stringify(url)}; expected https://host:port`)
  whole('severity', severity, 0, 7)
  whole('batchBytes', batchBytes, 256, IN_FLIGHT_BYTES_MAX - 1_024)
  whole('queueBytes', queueBytes, batchBytes, 2 ** 30)
  whole('intervalMs', intervalMs, 1, 2 ** 31 - 1)
  if (typeof type !== 'string') throw new ConfigError('`type` must be a string')
  if (typeof (given.fields ?? {}) !== 'object') throw new ConfigError('`fields` must be an object')
  return {
    fields: given.fields ? { ...asObject(given.fields) } : undefined,
    url: `${url.replace(/\/+$/, '')}/submit/${encodeURIComponent(logger)}/`,
    severity, type, queueBytes, batchBytes, intervalMs, disabledTimers: new Set([disabledTimers].flat()),
  } // prettier-ignore
}

function asObject(fields) {
  return fields instanceof Map ? Object.fromEntries(fields) : fields
}

/** A message's own field wins, unless it is null. */
function withShared(shared, own) {
  if (shared === undefined) return own
  return { ...shared, ...Object.fromEntries(Object.entries(own ?? {}).filter(([, value]) => value !== undefined && value !== null)) }
}

function whole(key, value, least, most) {
  if (!Number.isInteger(value) || value < least || value > most) {
    throw new ConfigError(`\`${key}\` is ${JSON.stringify(value)}; expected ${least} to ${most}`)
  }
}

/** Converts without throwing; NaN for anything that is not a number. */
function numeric(value) {
  if (typeof value === 'bigint' || typeof value === 'number') return value
  return typeof value === 'string' && value.trim() ? Number(value) : NaN
}

/** Reads 0 to 7, or a word. Returns `undefined` for anything else. */
function severityOf(value) {
  const word = asText(value).trim().toLowerCase()
  const found = SEVERITIES.findIndex((words, number) => word === String(number) || words.includes(word))
  return found < 0 ? undefined : found
}

/** An error's stack, followed by those of its causes. Only some browsers begin a stack with the message. */
function stackOf(error) {
  const parts = []
  for (let one = error; one !== undefined && one !== null && parts.length <= CAUSES_MAX; one = one.cause) {
    const { stack = '', message = '' } = one
    parts.push(stack !== '' && stack.includes(message) ? stack : `${one}\n${stack}`.trimEnd())
  }
  return parts.join('\nCaused by: ')
}

function asText(value) {
  if (typeof value === 'string') return value
  try {
    if (value instanceof Error) return stackOf(value)
    if (value === undefined) return 'null'
    return typeof value === 'object' && value !== null && !(value instanceof Date) ? JSON.stringify(value, plain) : String(value)
  } catch {
    return '<object>'
  }
}

/** A replacer for values that JSON does not support. */
function plain(_key, value) {
  if (typeof value === 'bigint') return String(value)
  if (typeof value === 'number' && !Number.isFinite(value)) return String(value)
  if (value instanceof Error) return asText(value)
  if (value instanceof Set) return [...value]
  return value instanceof Map ? Object.fromEntries(value) : value
}

/** `randomUUID` exists only in secure contexts. */
function newId() {
  return Array.from(crypto.getRandomValues(new Uint8Array(16)), (byte) => byte.toString(16).padStart(2, '0')).join('')
}

function elapsed(began) {
  return Math.round((performance.now() - began) * 1_000) / 1_000
}

/** The page-wide client behind the functions below. */
export const client = new Client()

/** Configures and returns the default client. Throws a `ConfigError` for invalid options. */
export function init(config) {
  client.configure(config)
  return client
}

export const send = client.send.bind(client)
export const message = client.message.bind(client)
export const incr = client.incr.bind(client)
export const count = client.count.bind(client)
export const decr = client.decr.bind(client)
export const timing = client.timing.bind(client)
export const timer = client.timer.bind(client)
export const time = client.time.bind(client)
export const flush = client.flush.bind(client)
export const close = client.close.bind(client)
export const stats = client.stats.bind(client)

export default {
  Client, ConfigError, Outcome, client, init, send, message, incr, count, decr, timing, timer, time, flush, close, stats,
} // prettier-ignore
