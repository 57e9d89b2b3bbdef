/** Warnings about the client's configuration. */
'use strict'

const { fs, workerThreads } = require('./builtins.js')

/** @type {Set<string>} */
const given = new Set()

/**
 * Prints a warning, unless this thread has already done so.
 * @param {string} warning
 */
function warnOnce(warning) {
  if (given.has(warning)) return
  given.add(warning)
  try {
    // A worker's own warnings pass through the main thread, which loses them when it exits.
    if (workerThreads.isMainThread) process.emitWarning(warning)
    else fs.writeSync(2, `${warning}\n`)
  } catch {
    // Standard error is closed or full, which must not fail the caller.
  }
}

module.exports = { warnOnce }
