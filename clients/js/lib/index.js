/**
 * metlog: messages, counters and timers from an application, fire and forget.
 *
 *     const metlog = require('metlog')            // or: import metlog from 'metlog'
 *     metlog.init({ logger: 'sync' })
 *     metlog.send(['browserid', 'login'], 'user 25')
 */
'use strict'

const { Client, DefaultClient, Outcome } = require('./client.js')
const { Captured, ConfigError, overEnvironment } = require('./config.js')
const { shared } = require('./shared.js')
const { Span, currentContext, traceFields } = require('./tracing.js')

/** The default client, one per process or worker thread. */
const client = shared('default client', new DefaultClient())

/** Configures and returns the default client. `config` overrides the environment. Throws a `ConfigError`. */
function init(config = {}) {
  client.configure(overEnvironment(config))
  return client
}

const calls = [
  'send', 'message', 'incr', 'decr', 'count', 'gauge', 'gaugeDelta', 'timing', 'histogram', 'set', 'timer', 'time',
  'span', 'trace', 'flush', 'close', 'stats',
] // prettier-ignore

module.exports = { Captured, Client, ConfigError, Outcome, Span, client, currentContext, init, traceFields }
for (const call of calls) module.exports[call] = client[call].bind(client)
