/**
 * Resolves a hostname without this thread's event loop.
 *
 * `dns.lookup` answers in a later turn of the loop. That is too late for a synchronous job, an exiting process or a
 * worker that is about to be terminated, so these ask a short-lived thread instead. A worker also starts with the
 * addresses that its parent has found.
 */
'use strict'

const { workerThreads } = require('./builtins.js')
const { shared } = require('./shared.js')

const { MessageChannel, Worker, receiveMessageOnPort } = workerThreads

/** Text, so that bundlers leave it alone. */
const PROGRAM = `
  const { host, port, done } = require('node:worker_threads').workerData
  require('node:dns').lookup(host, { all: true }, (error, found) => {
    port.postMessage(error ? [] : found)
    Atomics.store(done, 0, 1)
    Atomics.notify(done, 0)
  })`

let isStarting = false

/** @returns {boolean} */
function isStartingThread() {
  return isStarting
}

class ThreadLookup {
  /** @type {import('node:dns').LookupAddress[] | undefined} */
  #found
  /** @type {{ port: import('node:worker_threads').MessagePort, done: Int32Array } | undefined} */
  #thread

  /** @param {string} host */
  constructor(host) {
    // Their sockets also need the event loop to open, so an early answer is of no use.
    if ('Bun' in globalThis || 'Deno' in globalThis) return
    isStarting = true
    try {
      const { port1, port2 } = new MessageChannel()
      const done = new Int32Array(new SharedArrayBuffer(4))
      const workerData = { host, port: port2, done }
      // Without the process's options, which may preload a module that creates a client, and so another thread.
      const worker = new Worker(PROGRAM, { eval: true, execArgv: [], env: {}, workerData, transferList: [port2] })
      worker.on('error', () => {}).unref()
      this.#thread = { port: port1, done }
    } catch {
      // Threads are forbidden, which leaves the ordinary lookup.
    }
    isStarting = false
  }

  /**
   * Returns the addresses, or none if the lookup has failed or is still running after `waitMs`.
   * @param {number} waitMs
   * @returns {import('node:dns').LookupAddress[]}
   */
  result(waitMs) {
    if (this.#thread !== undefined) {
      if (waitMs > 0) Atomics.wait(this.#thread.done, 0, 0, waitMs)
      this.#found ??= receiveMessageOnPort(this.#thread.port)?.message
    }
    return this.#found ?? []
  }
}

/**
 * Passes a name's addresses on to the workers that this thread starts from now on.
 * @param {string} host
 * @param {import('node:dns').LookupAddress[]} found
 */
function shareWithWorkers(host, found) {
  workerThreads.setEnvironmentData?.(`metlog.addresses.${host}`, found)
}

/**
 * The addresses that a worker can use until its own lookup has answered.
 * @param {string} host
 * @returns {import('node:dns').LookupAddress[] | undefined}
 */
function knownToWorker(host) {
  if (workerThreads.isMainThread) return undefined
  const inherited = workerThreads.getEnvironmentData?.(`metlog.addresses.${host}`)
  if (Array.isArray(inherited)) return inherited
  return host === 'localhost' ? [{ address: '127.0.0.1', family: 4 }] : undefined
}

module.exports = shared('thread lookup', { ThreadLookup, isStartingThread, knownToWorker, shareWithWorkers })
