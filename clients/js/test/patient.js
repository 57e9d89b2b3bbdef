/**
 * Timeout options for tests that expect every message to arrive, and so must outlast the stalls of a busy machine.
 * `shutdown.test.js` covers the defaults.
 */
'use strict'

module.exports = { flushTimeoutMs: 30_000, exitTimeoutMs: 30_000 }
