/** Reads back the datagrams that this client has written, for tests and for the destination `stderr`. */
'use strict'

const { fs } = require('./builtins.js')
const { shared } = require('./shared.js')
const { FLAG_SIGNED, MAC_BYTES, MAGIC, MESSAGE_LOGGER } = require('./wire.js')

const SPAN = 0b0100_0000
/** @type {Record<string, string>} */
const TYPES = { c: 'counter', g: 'gauge', s: 'set', ms: 'timer', h: 'timer' }

/** A destination for tests: collects datagrams instead of sending them. */
class Captured {
  constructor() {
    /** @type {Buffer[]} */
    this.datagrams = []
  }

  /** The messages, in the order in which they were sent. */
  messages() {
    return this.datagrams.flatMap(messages)
  }

  /** The statsd lines, such as `logins:1|c`, in the order in which they were sent. */
  statsdLines() {
    return this.datagrams.flatMap(statsdLines)
  }
}

/** Reads the primitives of wire v1 from a position on. */
class Reader {
  /**
   * @param {Buffer} bytes
   * @param {number} at
   */
  constructor(bytes, at) {
    this.bytes = bytes
    this.at = at
  }

  byte() {
    this.at += 1
    return this.bytes[this.at - 1]
  }

  /** @returns {number} */
  varint() {
    const byte = this.byte()
    return byte < 0x80 ? byte : (byte & 0x7f) + 0x80 * this.varint()
  }

  string(size = this.varint()) {
    this.at += size
    return this.bytes.toString('utf8', this.at - size, this.at)
  }

  name() {
    return this.string(this.byte())
  }

  /**
   * @template T
   * @param {() => T} read
   */
  list(read) {
    return Array.from({ length: this.varint() }, read)
  }
}

/**
 * A datagram's messages, without its spans. A datagram of statsd lines has none.
 * @param {Buffer} datagram
 */
function messages(datagram) {
  if (datagram[0] !== MAGIC[0]) return []
  const openedAt = Number(datagram.readBigInt64LE(23))
  const pid = datagram.readUInt32LE(39)
  const header = new Reader(datagram, 43)
  const hostname = header.name()
  const defaultLogger = header.name()

  const found = []
  const end = datagram.length - (datagram[4] & FLAG_SIGNED ? MAC_BYTES : 0)
  for (let at = 7 + datagram.readUInt16LE(5); at < end; at += 2 + datagram.readUInt16LE(at)) {
    const frame = new Reader(datagram, at + 2)
    const flags = frame.byte()
    if (flags & SPAN) continue
    const zigzag = frame.varint()
    found.push({
      timestamp: openedAt + (zigzag % 2 === 0 ? zigzag / 2 : -(zigzag + 1) / 2),
      type: frame.name(),
      logger: flags & MESSAGE_LOGGER ? frame.name() : defaultLogger,
      severity: flags & 7,
      tokens: frame.list(() => frame.string()),
      payload: frame.string(),
      fields: fieldsOf(frame.list(() => [frame.string(), frame.string()])),
      hostname,
      pid,
    })
  }
  return found
}

/**
 * As in the listener, a repeated key becomes `key#2`.
 * @param {string[][]} pairs
 */
function fieldsOf(pairs) {
  const fields = new Map()
  for (const [given, value] of pairs) {
    let key = given
    for (let number = 2; fields.has(key); number += 1) key = `${given}#${number}`
    fields.set(key, value)
  }
  return Object.fromEntries(fields)
}

/**
 * A datagram's statsd lines. A datagram of messages has none.
 * @param {Buffer} datagram
 */
function statsdLines(datagram) {
  return datagram[0] === MAGIC[0] ? [] : datagram.toString().split('\n')
}

/**
 * A statsd line as a message. It names no logger, which would be put before the metric's name.
 * @param {string} line
 */
function statistic(line) {
  const [head, kind, ...sections] = line.split('|')
  const [name, payload] = head.split(':')
  /** @type {Record<string, string>} */
  const fields = { name }
  for (const section of sections) {
    if (section.startsWith('@')) fields.rate = section.slice(1)
    if (!section.startsWith('#')) continue
    for (const [key, ...value] of section.slice(1).split(',').map((tag) => tag.split(':'))) fields[`tags.${key}`] = value.join(':')
  }
  return { timestamp: Date.now() * 1_000, type: TYPES[kind], payload, fields }
}

/** @param {number} micros */
function rfc3339(micros) {
  const milliseconds = Math.floor(micros / 1_000)
  return new Date(milliseconds).toISOString().replace('Z', `${String(micros - milliseconds * 1_000).padStart(3, '0')}Z`)
}

/**
 * Prints a datagram as lines of Metlog JSON: rule `stderr` of all clients. Returns false if stderr refused one.
 * @param {Buffer} datagram
 */
function show(datagram) {
  try {
    for (const record of [...messages(datagram), ...statsdLines(datagram).map(statistic)]) {
      write(Buffer.from(`${JSON.stringify({ ...record, timestamp: rfc3339(record.timestamp), env_version: '1' })}\n`))
    }
    return true
  } catch {
    return false
  }
}

/**
 * Writes to the descriptor, because `process.stderr` is late in a worker thread, and its errors end the process.
 * @param {Buffer} line
 */
function write(line) {
  for (let at = 0; at < line.length; ) {
    try {
      at += fs.writeSync(2, line, at)
    } catch (error) {
      if (/** @type {NodeJS.ErrnoException} */ (error).code !== 'EAGAIN') throw error
      Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1)
    }
  }
}

module.exports = shared('decode', { Captured, show })
