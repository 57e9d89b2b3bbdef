/**
 * Flushes the open pipes when the process ends: on its own, by `process.exit`, or by SIGTERM or SIGINT. A worker thread
 * gets no notice of `terminate()`, so it flushes before each answer.
 */
'use strict'

const { setImmediate: afterThisTurn } = require('./builtins.js').timers
const { MessagePort } = require('./builtins.js').workerThreads
const { shared } = require('./shared.js')
const { isStartingThread } = require('./thread_lookup.js')

const SIGNALS = ['SIGTERM', 'SIGINT']
/** Marks the listeners of every copy of this package, so that none waits for another to end the process. */
const OURS = Symbol.for('metlog.listener')

/** @typedef {InstanceType<typeof import('./pipe.js').Pipe>} Pipe */

/** @type {Set<Pipe>} */
const pipes = new Set()
let hasExited = false
let signalsInProgress = 0
let handlesSignals = false
let flushesBeforeAnswers = false

/**
 * True once `exit` handlers run, after which no asynchronous work does.
 * @returns {boolean}
 */
function isExiting() {
  // The runtime's own flag covers a handler that loads this module, or that runs before ours.
  return hasExited || ('_exiting' in process && process._exiting === true)
}

/**
 * True if the process may end before a timer fires, so that calls must be sent at once.
 * @returns {boolean}
 */
function isEnding() {
  return signalsInProgress > 0 || isExiting()
}

/**
 * Flushes a pipe at shutdown, until it is passed to `unwatch`.
 * @param {Pipe} pipe
 */
function watch(pipe) {
  pipes.add(pipe)
  if (pipe.mayBeTerminated) flushBeforeAnswers()
  /** @type {{ destination: { isLocal?: boolean } }[]} */
  const outlets = pipe.all()
  if (handlesSignals || !pipe.settings.handleSignals || outlets.every((outlet) => outlet.destination.isLocal)) return
  // The listeners stay for good: removing one discards a signal that is waiting for the event loop.
  handlesSignals = true
  // Listeners need the event loop, so they would keep a signal from ending a script that never returns to it.
  afterThisTurn(() => {
    try {
      for (const signal of SIGNALS) listen(signal)
    } catch {
      // This runtime has no signals.
    }
  })
}

/** @param {Pipe} pipe */
function unwatch(pipe) {
  pipes.delete(pipe)
}

/** Wraps `postMessage`, so that no other thread sees the result of a task whose calls are still queued. */
function flushBeforeAnswers() {
  if (flushesBeforeAnswers) return
  flushesBeforeAnswers = true
  const flushing = new Proxy(MessagePort.prototype.postMessage, {
    apply(postMessage, port, parameters) {
      // Starting a lookup in a thread posts a message too.
      if (!isStartingThread()) for (const pipe of pipes) if (pipe.mayBeTerminated) pipe.beforeAnswer()
      return Reflect.apply(postMessage, port, parameters)
    },
  })
  // Unlike an assignment, this does not throw if the prototype is frozen.
  Reflect.set(MessagePort.prototype, 'postMessage', flushing)
}

/**
 * Flushes on a signal, which then has the effect that it would have had without us.
 * @param {string} signal
 */
function listen(signal) {
  // A `once` listener that runs before ours is gone by the time we look for listeners.
  let hasOtherRun = false
  process.on('removeListener', (event, listener) => {
    if (event !== signal || OURS in listener) return
    hasOtherRun = true
    process.nextTick(() => (hasOtherRun = false))
  })
  const onSignal = async () => {
    const isHandled = hasOtherRun || process.listeners(signal).some((listener) => !(OURS in listener))
    // We step aside, because libraries such as signal-exit end the process only if theirs is the last listener.
    process.removeListener(signal, onSignal)
    signalsInProgress += 1
    for (const pipe of pipes) pipe.exit()
    if (!isHandled) {
      await Promise.all([...pipes].map((pipe) => pipe.drained(pipe.settings.exitTimeoutMs)))
      raise(signal)
    }
    setImmediate(() => {
      signalsInProgress -= 1
      // After `raise`, we stay aside: another copy of this package may have caught the signal, and will raise it again.
      if (isHandled) process.prependListener(signal, onSignal)
    })
  }
  onSignal[OURS] = true
  process.prependListener(signal, onSignal)
}

/** @param {string} signal */
function raise(signal) {
  try {
    process.kill(process.pid, signal)
  } catch {
    // Deno may lack the permission.
    process.exit(signal === 'SIGINT' ? 130 : 143)
  }
}

const first = shared('shutdown', { isEnding, isExiting, unwatch, watch })

// Later copies of this module have no pipes, and their listeners would pile up in a server that reloads its code.
if (first.watch === watch && typeof process.on === 'function') {
  // Only queued data keeps the process alive.
  process.on('beforeExit', () => {
    for (const pipe of pipes) pipe.beforeExit()
  })
  process.on('exit', () => {
    hasExited = true
    for (const pipe of pipes) pipe.exit()
  })
}

module.exports = first
