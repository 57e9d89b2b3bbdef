/**
 * Sends datagrams to one destination. Failed sends are not retried: the listener sees a gap in the sequence.
 *
 * The socket is connected, so sending needs no DNS lookup. Hostnames are resolved again every five seconds, even while
 * nothing is sent, so that the first datagram after a pause does not go to an old address. The exception is a slow
 * resolver, which is asked only while there is traffic, because a process cannot exit during a lookup.
 */
'use strict'

const { udpSocket, usable } = require('./addresses.js')
const { dns, timers } = require('./builtins.js')
const { show } = require('./decode.js')
const { isExiting } = require('./shutdown.js')
const { ThreadLookup, knownToWorker, shareWithWorkers } = require('./thread_lookup.js')

/** How long until a hostname is looked up again, or a failed socket is replaced. */
const REOPEN_AFTER_MS = 5_000
/** A lookup that is this late suggests a job that does not return to the event loop. */
const LATE_MS = 500
/** After a lookup that took longer than this, the next one waits for traffic. */
const SLOW_LOOKUP_MS = 2_000
/** Errors that a new socket would not cure. */
const PASSING_ERRORS = ['ECONNREFUSED', 'EMSGSIZE', 'ENOBUFS', 'EAGAIN']
/**
 * Beyond this in one turn of the event loop, datagrams are sent without a callback, since callbacks would fill the
 * memory. Their failures are then missing from `sendErrors`, though the listener still sees gaps in the messages.
 */
const UNREPORTED_BYTES_MAX = 64 * 1_048_576
/** Headroom beyond the queue limit, for the open datagram and heartbeats. */
const ACCEPTED_BYTES_MAX = 65_536
/** macOS and the BSDs reject a datagram larger than the send buffer, which is at most 9,216 bytes by default. */
const SEND_BUFFER_BYTES_MIN = 131_072

class Outlet {
  /**
   * @param {{captured?: {datagrams: Buffer[]}, isStderr?: boolean, isLocal?: boolean, host?: string, port?: number,
   *   family?: number}} destination a local one is captured or stderr, and has no socket
   * @param {number} bytesMax of datagrams that wait until the socket is open, or in the socket
   * @param {() => void} onError called for each datagram that is not sent
   * @param {Map<string, ThreadLookup>} threadLookups by hostname, shared with the pipe's other outlets
   */
  constructor(destination, bytesMax, onError, threadLookups) {
    this.destination = destination
    this.bytesMax = bytesMax
    this.onError = onError
    this.threadLookups = threadLookups
    /** @type {((from: string, to: string) => void) | undefined} called when its name has got another address */
    this.onMove = undefined
    this.socket = undefined
    this.isConnected = false
    this.waiting = []
    this.bytes = 0
    this.address = destination.family ? destination.host : undefined
    this.family = destination.family
    /** When a lookup last began or answered. */
    this.lookedUpAt = -Infinity
    this.nextLookup = undefined
    /** @type {ThreadLookup | undefined} stands in for `nextLookup` while the event loop is blocked */
    this.lateLookup = undefined
    this.reopenedAt = -Infinity
    /** Set while waiting to try again after a failed lookup or connect. */
    this.retry = undefined
    this.isLookingUp = false
    /** True if the next lookup has no timer, because the last one was slow. */
    this.awaitsTraffic = false
    this.isClosed = false
    if (!destination.isLocal) this.open()
  }

  /** False: there is no room for more, or the process exits before the socket can open. */
  get hasRoom() {
    // `bytes` includes datagrams that the socket has sent, but will report only in a later turn of the event loop.
    if (this.isConnected) return this.bytes < this.bytesMax || this.unsentBytes < this.bytesMax
    if (this.destination.isLocal) return true
    // So much before the first lookup has answered suggests a job that does not return to the event loop.
    if (this.bytes > this.bytesMax / 64) this.lookUpInThread(0)
    return this.isConnected || (this.bytes < this.bytesMax && !isExiting())
  }

  get unsentBytes() {
    try {
      return this.socket.getSendQueueSize()
    } catch {
      // This runtime does not tell.
      return this.bytes
    }
  }

  /** Sends a datagram, or keeps it until the socket is open. */
  send(datagram) {
    if (this.destination.captured) {
      this.destination.captured.datagrams.push(datagram)
      return
    }
    if (this.destination.isStderr) {
      if (!show(datagram)) this.onError()
      return
    }
    this.passOrKeep(datagram)
    // Only now, because the notice of a move counts this datagram as sent.
    this.refresh()
  }

  /** Unlike `send`, starts no lookup. */
  passOrKeep(datagram) {
    if (this.isConnected) this.pass(datagram)
    else if (this.bytes < this.bytesMax + ACCEPTED_BYTES_MAX && !this.isClosed) {
      this.bytes += datagram.length
      this.waiting.push(datagram)
    } else this.onError()
  }

  /** Resolves to whether the queue emptied in time. */
  async drained(withinMs) {
    const until = performance.now() + withinMs
    while (this.bytes > 0 && !this.retry && performance.now() < until) await new Promise((resolve) => setTimeout(resolve, 1))
    return this.bytes === 0
  }

  close() {
    this.isClosed = true
    clearTimeout(this.retry)
    timers.clearTimeout(this.nextLookup)
    this.disconnect()
    for (const datagram of this.waiting.splice(0)) {
      this.bytes -= datagram.length
      this.onError()
    }
  }

  pass(datagram) {
    const { socket } = this
    // The callback must not keep the datagram alive, since it may wait for the end of a long synchronous job.
    const { length } = datagram
    try {
      if (this.bytes > UNREPORTED_BYTES_MAX && this.unsentBytes === 0) {
        socket.send(datagram)
        return
      }
      socket.send(datagram, (error, sent) => {
        this.bytes -= length
        // Bun calls back with 0 where the socket had no room.
        if (error || sent === 0) this.failed(socket, error)
      })
      this.bytes += length
    } catch {
      this.onError()
    }
  }

  /** A connected socket keeps its source address, so it fails for good once this host's address has changed. */
  failed(socket, error) {
    this.onError()
    if (!error || PASSING_ERRORS.includes(error.code) || socket !== this.socket) return
    if (performance.now() - this.reopenedAt < REOPEN_AFTER_MS) return
    this.reopenedAt = performance.now()
    this.disconnect()
    this.open()
  }

  open() {
    if (this.isClosed || this.socket) return
    if (this.address === undefined) {
      this.lookUp()
      const known = knownToWorker(this.destination.host)
      if (known) this.moveTo(known)
      return
    }
    const { address, family } = this
    const socket = udpSocket(family)
    this.socket = socket
    if (typeof socket.unref === 'function') socket.unref()
    socket.on('error', (error) => {
      if (socket !== this.socket) return
      if (this.isConnected) this.failed(socket, error)
      else this.retryLater()
    })
    // Deno sends synchronously, as an exiting process needs, only once its event loop has polled the socket.
    socket.on('connect', () => (globalThis.Deno ? setTimeout(() => this.connected(socket), 1) : this.connected(socket)))
    try {
      socket.connect(this.destination.port, address)
      // Node is already connected, but its event comes too late for an immediate exit. Other runtimes throw here.
      if (!globalThis.Deno && socket.remoteAddress()) this.connected(socket)
    } catch {
      // 'connect' or 'error' follows.
    }
  }

  connected(socket) {
    if (socket !== this.socket || this.isConnected) return
    this.isConnected = true
    try {
      if (socket.getSendBufferSize() < SEND_BUFFER_BYTES_MIN) socket.setSendBufferSize(SEND_BUFFER_BYTES_MIN)
    } catch {
      // Long datagrams may count as send errors.
    }
    for (const datagram of this.waiting.splice(0)) {
      this.bytes -= datagram.length
      this.pass(datagram)
    }
  }

  disconnect() {
    const { socket } = this
    this.socket = undefined
    this.isConnected = false
    try {
      if (socket) socket.close()
    } catch {
      // It was closed already.
    }
  }

  /** On a timer, because nothing calls `send` once the queue is full. */
  retryLater() {
    this.disconnect()
    if (this.isClosed || this.retry) return
    this.retry = setTimeout(() => {
      this.retry = undefined
      if (this.destination.family) this.open()
      else this.lookUp()
    }, REOPEN_AFTER_MS)
    this.retry.unref?.()
  }

  /** Follows the hostname when no timer does: after a slow lookup, and during a synchronous job. */
  refresh() {
    if (this.destination.family || this.address === undefined || this.isClosed) return
    if (performance.now() - this.lookedUpAt > REOPEN_AFTER_MS + LATE_MS && !isExiting()) {
      this.lookedUpAt = performance.now()
      if (this.awaitsTraffic) this.lookUp()
      else this.lateLookup = new ThreadLookup(this.destination.host)
    }
    const found = this.lateLookup?.result(0) ?? []
    if (found.length === 0) return
    this.lateLookup = undefined
    this.moveTo(found)
  }

  lookUp() {
    if (this.isLookingUp) return
    this.isLookingUp = true
    this.awaitsTraffic = false
    const startedAt = performance.now()
    this.lookedUpAt = startedAt
    this.lateLookup = undefined
    dns.lookup(this.destination.host, { all: true }, (error, found) => {
      this.isLookingUp = false
      if (this.isClosed) return
      // A synchronous job has kept this answer waiting, and may have got a newer one meanwhile.
      const isOutdated = this.lookedUpAt > startedAt
      this.lookedUpAt = performance.now()
      timers.clearTimeout(this.nextLookup)
      this.awaitsTraffic = this.lookedUpAt - startedAt > SLOW_LOOKUP_MS
      if (!this.awaitsTraffic) this.nextLookup = timers.setTimeout(() => this.lookUp(), REOPEN_AFTER_MS).unref()
      if (error || !found || found.length === 0 || (isOutdated && this.lateLookup === undefined)) {
        if (this.address === undefined) this.retryLater()
        else this.open() // with the last known address
        return
      }
      this.moveTo(found)
    })
  }

  /** Completes the first lookup without the event loop, if that takes no more than `waitMs`. */
  lookUpInThread(waitMs) {
    if (this.address !== undefined || !this.isLookingUp) return
    const { host } = this.destination
    if (!this.threadLookups.has(host)) this.threadLookups.set(host, new ThreadLookup(host))
    const found = this.threadLookups.get(host).result(waitMs)
    if (found.length > 0) this.moveTo(found)
  }

  moveTo(found) {
    const former = this.address
    // A resolver may rotate its answers, so their order is no reason to move.
    const addresses = usable(found)
    const { address, family } = addresses.find((one) => one.address === former) ?? addresses[0]
    if (address !== former) {
      shareWithWorkers(this.destination.host, found)
      this.disconnect()
      this.address = address
      this.family = family
      if (former !== undefined) this.onMove?.(former, address)
    }
    this.open()
  }
}

module.exports = { Outlet }
