/**
 * Spans and their wire v1 encoding.
 *
 * The current span follows the asynchronous context. A trace's root makes the sampling decision, and its descendants
 * inherit it.
 */
'use strict'

const { randomFillSync } = require('./builtins.js').crypto
const { SAMPLED, isValid } = require('./propagation.js')
const { VERSION, current } = require('./tracing.js')
const { DEPTH_MAX, asText, clip, isError, isRecord, snapshot } = require('./values.js')

/** Beyond these, attributes, events and links are left out, and counted in the span. */
const ATTRIBUTES_MAX = 128
const EVENTS_MAX = 128
const LINKS_MAX = 128
/** In a span that fits no datagram, strings are cut to this many characters. */
const CLIPPED_CHARS = 256
const KINDS = { '': 0, internal: 1, server: 2, client: 3, producer: 4, consumer: 5 }
const STATUSES = { '': 0, unset: 0, ok: 1, error: 2 }
const SPAN = 0b0100_0000
const HAS_RESOURCE = 0b0010_0000
const PROBABILITY_KNOWN = 0b100
const HAS_REMOTE = 1 << 8
const IS_REMOTE = 1 << 9
const NANOS = 1_000_000

/** Random bytes are fetched in blocks, because the call dominates the cost. */
const random = Buffer.alloc(8_192)
let randomAt = random.length
function id(bytes) {
  if (randomAt + bytes > random.length) {
    randomFillSync(random)
    randomAt = 0
  }
  randomAt += bytes
  const text = random.toString('hex', randomAt - bytes, randomAt)
  return /[^0]/.test(text) ? text : id(bytes)
}

/** Options that cannot be read are ignored. */
function readOptions(options) {
  try {
    const { kind = 'internal', attributes, parent } = options ?? {}
    return { kind: asText(kind), attributes, parent: parent ? copyContext(parent) : undefined }
  } catch {
    return { kind: 'internal' }
  }
}

function copyContext(given) {
  const { traceId, spanId, flags, traceState, baggage, isDecided, isDebug } = given instanceof Span ? given.context : given
  return { traceId, spanId, flags: flags & 0xff, traceState: asText(traceState ?? ''), baggage: baggage ?? {}, isDecided, isDebug }
}

class Span {
  constructor(client, name, options) {
    const { kind, attributes, parent } = readOptions(options)
    this.client = client
    this.name = asText(name)
    this.kind = kind
    const held = current.getStore()
    const above = parent === undefined ? held && held.context : parent
    this.isRemote = parent !== undefined && !(options.parent instanceof Span)
    const isBelow = above !== undefined && isValid(above)
    this.parentId = isBelow ? above.spanId : ''
    let flags
    this.probability = undefined
    if (above !== undefined && above.isDecided) {
      flags = above.flags
    } else {
      const { sampling } = client
      const isKept = sampling >= 1 || (sampling > 0 && Math.random() < sampling)
      flags = isKept ? SAMPLED : 0
      if (isKept) this.probability = Math.min(1, sampling)
    }
    this.context = {
      traceId: isBelow ? above.traceId : id(16),
      spanId: id(8),
      flags,
      traceState: isBelow ? above.traceState : '',
      baggage: above === undefined ? {} : above.baggage,
      isDecided: true,
      isDebug: above !== undefined && above.isDebug === true,
    }
    this.attributes = []
    this.events = []
    this.links = []
    this.leftOut = [0, 0, 0]
    this.isClipped = false
    this.statusCode = 0
    this.statusMessage = ''
    this.duration = undefined
    this.startMicros = client.now()
    /** The sub-microsecond part, which the clock does not provide. */
    this.startNanos = 0
    this.began = performance.now()
    if (attributes) this.set(attributes)
  }

  /** True while the span is sampled and has not ended. Otherwise its setters do nothing. */
  get isRecording() {
    return this.duration === undefined && (this.context.flags & SAMPLED) !== 0
  }

  /** Sets an attribute, or several. */
  set(key, value) {
    if (this.isRecording) {
      const attributes = typeof key === 'object' && key !== null ? key : { [asText(key)]: value }
      this.copy(attributes, this.attributes)
    }
    return this
  }

  /** Appends attributes to `pairs`. Any beyond the limit, or that cannot be read, are counted as dropped. */
  copy(attributes, pairs = []) {
    try {
      if (attributes instanceof Map) return this.copy(Object.fromEntries(attributes), pairs)
      for (const key of Object.keys(attributes ?? {})) {
        const value = attributes[key]
        if (value === undefined || value === null) continue
        if (pairs.length >= ATTRIBUTES_MAX) this.leftOut[0] += 1
        else pairs.push([key, snapshot(value)])
      }
    } catch {
      this.leftOut[0] += 1
    }
    return pairs
  }

  /** Adds an event at the current time. */
  event(name, attributes) {
    if (this.isRecording) {
      if (this.events.length >= EVENTS_MAX) this.leftOut[1] += 1
      else this.events.push([performance.now() - this.began, asText(name), this.copy(attributes)])
    }
    return this
  }

  /** Links to another span. A missing or invalid context is ignored. */
  link(target, attributes) {
    const context = readOptions({ parent: target }).parent
    if (this.isRecording && isValid(context)) {
      if (this.links.length >= LINKS_MAX) this.leftOut[2] += 1
      else this.links.push([context, this.copy(attributes)])
    }
    return this
  }

  /** Sets the status to `ok` or `error`, with an optional description. */
  status(status, message = '') {
    if (this.isRecording) {
      this.statusCode = STATUSES[asText(status)] || 0
      this.statusMessage = asText(message)
    }
    return this
  }

  /** Records an OpenTelemetry-style exception event, and marks the span as failed. */
  exception(error, more = undefined) {
    const text = asText(isError(error) ? error.message : error)
    const described = { 'exception.type': isError(error) ? error.name : typeof error, 'exception.message': text }
    if (this.isRecording && isError(error)) described['exception.stacktrace'] = asText(error)
    this.event('exception', { ...described, ...more })
    return this.status('error', text)
  }

  /** Runs a function with this span as the current one, and returns its result. */
  run(inside) {
    return current.run(this, inside)
  }

  /** Ends the span, and sends it. */
  end() {
    if (this.duration !== undefined) return
    const isKept = this.isRecording
    this.duration = performance.now() - this.began
    if (isKept) this.client.sendSpan(this)
  }

  /**
   * Makes an ended span smaller, so that its trace has no hole. Returns false if nothing is left to cut. Long strings
   * are truncated first. Then events, links and attributes are dropped and counted, in that order.
   */
  shrink() {
    if (!this.isClipped) {
      this.isClipped = true
      this.name = clip(this.name, CLIPPED_CHARS)
      this.statusMessage = clip(this.statusMessage, CLIPPED_CHARS)
      for (const pair of [...this.attributes, ...this.events.flatMap((event) => event[2])]) pair[1] = clip(pair[1], CLIPPED_CHARS)
      return true
    }
    for (const [which, part] of [[1, this.events], [2, this.links], [0, this.attributes]]) {
      if (part.length === 0) continue
      this.leftOut[which] += part.splice(part.length >> 1).length
      return true
    }
    return false
  }

  /** Writes it as the content of a frame, in ns relative to when the datagram was opened. */
  write(datagram) {
    const { context, parentId } = this
    const version = this.client?.settings?.serviceVersion
    datagram.putByte(SPAN | (version ? HAS_RESOURCE : 0) | (KINDS[this.kind] || 0))
    datagram.putHex(context.traceId)
    datagram.putHex(context.spanId)
    datagram.putHex(parentId || '0000000000000000')
    datagram.putSigned((this.startMicros - datagram.openedAt) * 1_000 + this.startNanos)
    datagram.putSigned(Math.round(this.duration * NANOS))
    let flags = context.flags & 0xff
    if (parentId) flags |= HAS_REMOTE | (this.isRemote ? IS_REMOTE : 0)
    datagram.putVarint(flags)
    datagram.putByte(this.statusCode | (this.probability === undefined ? 0 : PROBABILITY_KNOWN))
    datagram.putText(this.statusMessage)
    datagram.putText(this.name)
    datagram.putText(this.isClipped && context.traceState.length > CLIPPED_CHARS ? '' : context.traceState)
    if (this.probability !== undefined) datagram.putDouble(this.probability)
    if (version) putAttributes(datagram, [[VERSION, version]])
    putAttributes(datagram, this.attributes)
    datagram.putVarint(this.events.length)
    for (const [at, name, attributes] of this.events) {
      datagram.putSigned(Math.round(at * NANOS))
      datagram.putText(name)
      putAttributes(datagram, attributes)
      datagram.putByte(0)
    }
    datagram.putVarint(this.links.length)
    for (const [linked, attributes] of this.links) {
      datagram.putHex(linked.traceId)
      datagram.putHex(linked.spanId)
      datagram.putText(linked.traceState || '')
      datagram.putVarint(linked.flags)
      putAttributes(datagram, attributes)
      datagram.putByte(0)
    }
    for (const count of this.leftOut) datagram.putVarint(count)
  }
}

function putAttributes(datagram, attributes) {
  datagram.putVarint(attributes.length)
  for (const [key, value] of attributes) {
    datagram.putText(key)
    putValue(datagram, value)
  }
}

function isWhole(value) {
  return typeof value === 'bigint' ? BigInt.asIntN(64, value) === value : Number.isSafeInteger(value) && !Object.is(value, -0)
}

function putValue(datagram, value) {
  if (typeof value === 'boolean') {
    datagram.putByte(value ? 4 : 3)
  } else if (isWhole(value)) {
    datagram.putByte(1)
    datagram.putBigSigned(BigInt(value))
  } else if (typeof value === 'number') {
    datagram.putByte(2)
    datagram.putDouble(value)
  } else if (value instanceof Uint8Array) {
    datagram.putByte(5)
    datagram.putBytes(value)
  } else if (Array.isArray(value) || isRecord(value)) {
    datagram.putByte(6)
    datagram.putBytes(anyValue(value, 0))
  } else {
    datagram.putByte(0)
    datagram.putText(asText(value))
  }
}

function bigVarint(number) {
  const bytes = []
  let left = BigInt.asUintN(64, number)
  while (left >= 128n) {
    bytes.push(Number(left & 127n) | 128)
    left >>= 7n
  }
  bytes.push(Number(left))
  return Buffer.from(bytes)
}

/** Encodes a length-delimited protobuf field. */
function field(number, content) {
  return Buffer.concat([bigVarint(BigInt((number << 3) | 2)), bigVarint(BigInt(content.length)), content])
}

/** OTLP's `AnyValue` in protobuf. */
function anyValue(value, depth) {
  if (typeof value === 'boolean') return Buffer.from([0x10, value ? 1 : 0])
  if (isWhole(value)) return Buffer.concat([Buffer.from([0x18]), bigVarint(BigInt(value))])
  if (typeof value === 'number') {
    const bytes = Buffer.alloc(9, 0x21)
    bytes.writeDoubleLE(value, 1)
    return bytes
  }
  if (value instanceof Uint8Array) return field(7, Buffer.from(value))
  if (depth < DEPTH_MAX) {
    if (Array.isArray(value)) return field(5, Buffer.concat(value.map((item) => field(1, anyValue(item, depth + 1)))))
    if (isRecord(value)) {
      const items = Object.entries(value).map(([key, item]) =>
        field(1, Buffer.concat([field(1, Buffer.from(key)), field(2, anyValue(item, depth + 1))]))
      )
      return field(6, Buffer.concat(items))
    }
  }
  return value === null || value === undefined ? Buffer.alloc(0) : field(1, Buffer.from(asText(value)))
}

module.exports = { Span }
