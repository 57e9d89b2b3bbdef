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
const { bind, lacking, scope } = require('./scope.js')
const { shared } = require('./shared.js')
const { Span, currentContext, traceFields } = require('./tracing.js')

/** The default client, one per process or worker thread. */
const client = shared('default client', new DefaultClient())

/** Configures and returns the default client. `config` overrides the environment. Throws a `ConfigError`. */
function init(config = {}) {
  client.configure(overEnvironment(config))
  return client
}

/** Returns the current scope's fields and the current span's IDs, for a log record such as in pino's `mixin`. */
function contextFields() {
  const fields = traceFields()
  const pairs = lacking()
  for (let i = 0; i < pairs.length; i += 2) fields[pairs[i]] = pairs[i + 1]
  return fields
}

const calls = [
  'send', 'message', 'incr', 'decr', 'count', 'gauge', 'gaugeDelta', 'timing', 'histogram', 'set', 'timer', 'time',
  'span', 'trace', 'flush', 'close', 'stats', 'capture',
] // prettier-ignore

module.exports = {
  Captured, Client, ConfigError, Outcome, Span, bind, client, contextFields, currentContext, init, scope, traceFields,
} // prettier-ignore
for (const call of calls) module.exports[call] = client[call].bind(client)
