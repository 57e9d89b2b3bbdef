/**
 * Encodes calls straight into the open datagram, which is sent when full or after 20 ms. Each process and worker thread
 * has its own pipe and sender ID.
 */
'use strict'

const { randomBytes } = require('./builtins.js').crypto
const { isMainThread } = require('./builtins.js').workerThreads
const { Outcome } = require('./outcome.js')
const { Datagram } = require('./wire.js')
const { Outlet } = require('./outlet.js')
const { isEnding, isExiting, unwatch, watch } = require('./shutdown.js')

const { QUEUED, DROPPED, OVERSIZE } = Outcome
/** How long a datagram that is not full waits for more. */
const TICK_MS = 20
/** Beyond this many former addresses of a destination, all are forgotten. */
const ADDRESSES_MAX = 256
/** How often the notice of a move is sent, since it may be lost. */
const NOTICE_REPEATS = 3
/** Milliseconds between heartbeats (see `schemas/wire.v1.md`). The first three follow a flush. */
const HEARTBEAT_PAUSES_MS = [0, 5, 15, 100, 1_000, 5_000, 30_000]
const AFTER_TRAFFIC = 3
/** A worker thread sends this many calls at once before it begins to batch, so that a short one loses nothing. */
const DIRECT_CALLS = 100
const MICROS = 1_000

/** Now, in µs since 1970. The wall clock, with the resolution of the monotonic one. */
const { timeOrigin } = performance
let skew = 0
let comparedAt = -Infinity
function now() {
  const elapsed = performance.now()
  if (elapsed - comparedAt > 1_000) {
    // The wall clock may be set while the process runs.
    comparedAt = elapsed
    const apart = Date.now() - (timeOrigin + elapsed)
    if (Math.abs(apart - skew) > 1) skew = apart
  }
  return Math.floor((timeOrigin + elapsed + skew) * MICROS)
}

/** Blocks until the outlets' first lookups have answered, or for `timeoutMs` in all. */
function waitForLookups(outlets, timeoutMs) {
  const until = performance.now() + timeoutMs
  // All are started first, so that a slow name does not use up the time of the others.
  for (const outlet of outlets) outlet.lookUpInThread(0)
  for (const outlet of outlets) outlet.lookUpInThread(until - performance.now())
}

class Pipe {
  constructor(settings) {
    this.settings = settings
    this.stats = {
      queued: 0, statsdQueued: 0, filtered: 0, dropped: 0, oversize: 0, datagrams: 0, statsdDatagrams: 0, sendErrors: 0,
    } // prettier-ignore
    const { destinations, statsdDestination, queueBytes } = settings
    const onError = () => {
      this.stats.sendErrors += 1
    }
    const threadLookups = new Map()
    this.outlets = destinations.map((one) => new Outlet(one, queueBytes, onError, threadLookups))
    for (const outlet of this.outlets) this.announceMoves(outlet)
    this.statsdOutlet = statsdDestination && new Outlet(statsdDestination, queueBytes, onError, threadLookups)
    this.datagram = new Datagram(settings.datagramBytes, {
      sender: randomBytes(8).readBigUInt64LE() || 1n,
      pid: process.pid,
      hostname: settings.hostname,
      logger: settings.logger,
      key: settings.key,
    }, settings.longDatagramBytes)
    this.lines = ''
    /** The size of the lines, including a newline after each. */
    this.lineBytes = 0
    this.timer = undefined
    this.announced = 0
    /** The count of drops whose causes the last heartbeat gave. */
    this.reported = 0
    this.invalid = 0
    this.firstSentAt = 0
    this.beat = AFTER_TRAFFIC
    this.beatTimer = undefined
    this.isClosed = false
    this.hasEnded = false
    /** Functions that make a logger hand over at once the records that it has kept during a burst. */
    this.backlogs = new Set()
    this.isTakingBacklogs = false
    this.mayBeTerminated = !isMainThread && this.all().some((outlet) => !outlet.destination.isLocal)
    this.directCallsLeft = this.mayBeTerminated ? DIRECT_CALLS : 0
    // Then a line appears in order with the application's own output, and a test can read it at once.
    if (settings.isCaptured || this.all().some((outlet) => outlet.destination.isStderr)) this.directCallsLeft = Infinity
    this.hasWaitedForLookups = false
    watch(this)
  }

  /** True if a logger's record that waited for the socket would never be sent. */
  get cannotWait() {
    return this.isTakingBacklogs || isExiting()
  }

  /** Queues what loggers have kept, or counts it as dropped. The caller flushes. */
  takeBacklogs() {
    this.isTakingBacklogs = true
    for (const handOver of this.backlogs) handOver()
    this.isTakingBacklogs = false
  }

  /** Queues a message (`push`) or a span (`pushSpan`). */
  push(item, method = 'push') {
    // A destination that is stuck must not starve the others: it alone sees a gap in the sequence.
    if (!this.outlets.some((outlet) => outlet.hasRoom)) return this.drop()
    const { datagram } = this
    while (!datagram[method](now(), item)) {
      if (!datagram.isEmpty) this.sendMessages()
      else if (!item.shrink?.()) return this.drop(OVERSIZE)
    }
    this.stats.queued += 1
    if (datagram.isLong) this.sendMessages()
    return this.queued()
  }

  /** Queues a line, or two that must stay together. */
  pushLine(line) {
    if (!this.statsdOutlet.hasRoom) return this.drop()
    const most = this.settings.statsdDatagramBytes
    const bytes = Buffer.byteLength(line)
    if (this.lineBytes + bytes > most) {
      if (bytes > most) return this.drop(OVERSIZE)
      this.sendLines()
    }
    this.lines = this.lines === '' ? line : `${this.lines}\n${line}`
    this.lineBytes += bytes + 1
    this.stats.statsdQueued += 1
    return this.queued()
  }

  queued() {
    if (this.timer === undefined && !this.isTakingBacklogs) this.arm()
    return QUEUED
  }

  drop(outcome = DROPPED) {
    this.stats.dropped += 1
    if (outcome === OVERSIZE) this.stats.oversize += 1
    if (isExiting() && !this.isTakingBacklogs) this.flushNow()
    return outcome
  }

  /** Counts an item that cannot be encoded. */
  dropInvalid() {
    this.invalid += 1
    return this.drop()
  }

  arm() {
    if (isEnding()) {
      this.flushNow()
      this.sendHeartbeat()
      return
    }
    if (this.directCallsLeft > 0) {
      this.directCallsLeft -= 1
      for (const outlet of this.all()) outlet.lookUpInThread(0)
      this.sendAll()
      return
    }
    this.timer = setTimeout(() => {
      this.timer = undefined
      this.sendAll()
    }, TICK_MS)
    if (typeof this.timer.unref === 'function') this.timer.unref()
  }

  sendAll() {
    // First, so that the messages' datagram tells what was dropped here.
    this.sendLines()
    this.sendMessages()
    // Only a heartbeat has the causes of drops, and a busy client may never become idle.
    if (this.announced > this.reported) this.sendHeartbeat()
  }

  sendMessages() {
    if (this.datagram.isEmpty) return
    this.sendDatagram()
    this.schedule(AFTER_TRAFFIC)
  }

  sendDatagram() {
    if (this.stats.datagrams === 0) this.firstSentAt = now()
    this.announced = this.stats.dropped
    const bytes = this.datagram.finish(this.stats.datagrams, this.announced)
    this.stats.datagrams += 1
    for (const outlet of this.outlets) outlet.send(bytes)
  }

  sendLines() {
    if (this.lines === '') return
    const bytes = Buffer.from(this.lines)
    this.lines = ''
    this.lineBytes = 0
    this.stats.statsdDatagrams += 1
    this.statsdOutlet.send(bytes)
  }

  schedule(beat) {
    this.beat = beat
    if (this.beatTimer !== undefined) {
      if (typeof this.beatTimer.refresh === 'function' && this.beatTimer.beat === beat) {
        this.beatTimer.refresh()
        return
      }
      clearTimeout(this.beatTimer)
    }
    this.beatTimer = setTimeout(() => {
      this.beatTimer = undefined
      this.sendHeartbeat()
      this.schedule(Math.min(beat + 1, HEARTBEAT_PAUSES_MS.length - 1))
    }, HEARTBEAT_PAUSES_MS[beat])
    this.beatTimer.beat = beat
    if (typeof this.beatTimer.unref === 'function') this.beatTimer.unref()
  }

  /** Tells each new address of an outlet which datagrams went elsewhere, or its listener would count them as lost. */
  announceMoves(outlet) {
    // For each former address, the first sequence number that was not sent there.
    const leftAt = new Map()
    outlet.onMove = (from, to) => {
      const next = this.stats.datagrams
      if (next === 0) return
      const notice = this.datagram.heartbeat(now(), next, 0, leftAt.get(to) ?? 0)
      if (leftAt.size >= ADDRESSES_MAX) leftAt.clear()
      leftAt.set(from, next)
      for (let i = 0; i < NOTICE_REPEATS; i += 1) outlet.send(notice)
    }
  }

  sendHeartbeat() {
    const { datagrams, dropped, oversize } = this.stats
    if (datagrams === 0) return
    this.reported = dropped
    // The last cause stays 0, because the runtime does not say which statsd datagram a socket has refused.
    const report = [this.firstSentAt, dropped - oversize - this.invalid, oversize, this.invalid, 0]
    const bytes = this.datagram.heartbeat(now(), datagrams, dropped, -1, report)
    for (const outlet of this.outlets) if (!outlet.destination.isLocal) outlet.passOrKeep(bytes)
  }

  /** Sends everything queued, and resolves to whether that succeeded. */
  async flush(timeoutMs) {
    this.flushNow()
    if (this.stats.datagrams > 0) this.schedule(0)
    // `flush` may be passed as an event listener, whose argument is no timeout.
    return this.drained(typeof timeoutMs === 'number' ? timeoutMs : undefined)
  }

  all() {
    return this.statsdOutlet ? [...this.outlets, this.statsdOutlet] : this.outlets
  }

  async drained(withinMs = this.settings.flushTimeoutMs) {
    const drained = await Promise.all(this.all().map((outlet) => outlet.drained(withinMs)))
    return drained.every(Boolean)
  }

  flushNow() {
    this.sendAll()
    // Report drops in an empty datagram if there is no other.
    if (this.stats.dropped > this.announced && this.outlets.length > 0) {
      this.datagram.openedAt = now()
      this.sendDatagram()
    }
  }

  /** A worker may be terminated once it has answered. If its calls still lack an address, one answer waits for that. */
  beforeAnswer() {
    this.flushNow()
    const unopened = this.all().filter((outlet) => outlet.waiting.length > 0)
    if (unopened.length === 0) return
    const timeoutMs = this.hasWaitedForLookups ? 0 : this.settings.flushTimeoutMs
    this.hasWaitedForLookups = true
    waitForLookups(unopened, timeoutMs)
  }

  async close() {
    this.isClosed = true
    unwatch(this)
    this.flushNow()
    if (this.stats.datagrams > 0) {
      for (const pause of HEARTBEAT_PAUSES_MS.slice(0, AFTER_TRAFFIC)) {
        if (pause > 0) await new Promise((resolve) => setTimeout(resolve, pause))
        this.sendHeartbeat()
      }
    }
    clearTimeout(this.timer)
    clearTimeout(this.beatTimer)
    const isDone = await this.drained()
    for (const outlet of this.all()) outlet.close()
    return isDone
  }

  /** Delays exit until the queue has drained, giving up after one timeout. */
  beforeExit() {
    if (this.hasEnded || (this.datagram.isEmpty && this.lines === '' && this.all().every((outlet) => outlet.bytes === 0))) return
    this.flushNow()
    this.drained(this.settings.exitTimeoutMs).then((isDone) => {
      this.hasEnded = !isDone
    })
  }

  /** No asynchronous work runs at exit, so this sends what the socket accepts immediately. */
  exit() {
    this.takeBacklogs()
    // So that the next call reaches `arm`.
    clearTimeout(this.timer)
    this.timer = undefined
    this.flushNow()
    if (isExiting() && !this.hasEnded) {
      waitForLookups(this.all().filter((outlet) => outlet.bytes > 0), this.settings.exitTimeoutMs)
    }
    for (let i = 0; i < AFTER_TRAFFIC; i += 1) this.sendHeartbeat()
  }
}

module.exports = { Pipe, now }
