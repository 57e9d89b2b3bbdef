/**
 * Resolves a hostname without this thread's event loop.
 *
 * `dns.lookup` answers in a later turn of the loop. That is too late for a synchronous job, an exiting process or a
 * worker that is about to be terminated, so these ask another thread instead. All lookups share that thread, which ends
 * once the event loop turns again. A worker also starts with the addresses that its parent has found.
 */
'use strict'

const { timers, workerThreads } = require('./builtins.js')
const { shared } = require('./shared.js')

const { MessageChannel, Worker, receiveMessageOnPort } = workerThreads

/** Text, so that bundlers leave it alone. */
const PROGRAM = `
  const { port, answers } = require('node:worker_threads').workerData
  port.on('message', ({ id, host }) => {
    require('node:dns').lookup(host, { all: true }, (error, found) => {
      port.postMessage({ id, found: error ? [] : found })
      Atomics.add(answers, 0, 1)
      Atomics.notify(answers, 0)
    })
  })`
/** How often a running event loop checks whether the thread can end. */
const END_AFTER_MS = 1_000

/** @typedef {{ found?: import('node:dns').LookupAddress[] }} Question */

/** @type {Resolver | undefined} */
let resolver
let isStarting = false

/** @returns {boolean} */
function isStartingThread() {
  return isStarting
}

/** The thread, and the questions that it has not answered. */
class Resolver {
  /** @type {Map<number, Question>} */
  #pending = new Map()
  #lastId = 0
  /** How many answers the thread has posted. */
  #answers = new Int32Array(new SharedArrayBuffer(4))
  /** @type {import('node:worker_threads').MessagePort} */
  #port

  constructor() {
    const { port1, port2 } = new MessageChannel()
    const workerData = { port: port2, answers: this.#answers }
    // Without the process's options, which may preload a module that creates a client, and so another thread.
    const worker = new Worker(PROGRAM, { eval: true, execArgv: [], env: {}, workerData, transferList: [port2] })
    this.#port = port1
    const timer = timers.setInterval(() => {
      this.#collect()
      if (this.#pending.size === 0) end()
    }, END_AFTER_MS).unref()
    const end = () => {
      timers.clearInterval(timer)
      port1.close()
      if (resolver === this) resolver = undefined
    }
    worker.on('error', end).unref()
  }

  /**
   * @param {string} host
   * @param {Question} question gets the answer
   */
  ask(host, question) {
    this.#lastId += 1
    this.#port.postMessage({ id: this.#lastId, host })
    this.#pending.set(this.#lastId, question)
  }

  /**
   * Returns once the question has its answer, or after `waitMs`.
   * @param {Question} question
   * @param {number} waitMs
   */
  waitFor(question, waitMs) {
    const until = performance.now() + waitMs
    for (;;) {
      const answers = Atomics.load(this.#answers, 0)
      this.#collect()
      const leftMs = until - performance.now()
      if (question.found !== undefined || leftMs <= 0) return
      if (Atomics.wait(this.#answers, 0, answers, leftMs) === 'timed-out') return
    }
  }

  #collect() {
    while (this.#pending.size > 0) {
      const answer = receiveMessageOnPort(this.#port)?.message
      if (answer === undefined) return
      const question = this.#pending.get(answer.id)
      if (question !== undefined) question.found = answer.found
      this.#pending.delete(answer.id)
    }
  }
}

class ThreadLookup {
  /** @type {Question} */
  #question = {}
  /** @type {Resolver | undefined} */
  #resolver

  /** @param {string} host */
  constructor(host) {
    // Their sockets also need the event loop to open, so an early answer is of no use.
    if ('Bun' in globalThis || 'Deno' in globalThis) return
    isStarting = true
    try {
      resolver ??= new Resolver()
      resolver.ask(host, this.#question)
      this.#resolver = resolver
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
    this.#resolver?.waitFor(this.#question, waitMs)
    return this.#question.found ?? []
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
