/**
 * The runtime's own modules.
 *
 * A bundle in the format of an ES module has no `require`, so that is only the fallback for older runtimes. Each name
 * is spelt out, because bundlers reject a `require` whose argument they cannot read.
 */
'use strict'

/** @type {typeof process.getBuiltinModule | undefined} */
const load = process.getBuiltinModule?.bind(process) ?? Reflect.get(globalThis, Symbol.for('metlog.loadBuiltin'))

module.exports = {
  asyncHooks: load?.('node:async_hooks') ?? require('node:async_hooks'),
  crypto: load?.('node:crypto') ?? require('node:crypto'),
  dgram: load?.('node:dgram') ?? require('node:dgram'),
  dns: load?.('node:dns') ?? require('node:dns'),
  events: load?.('node:events') ?? require('node:events'),
  fs: load?.('node:fs') ?? require('node:fs'),
  net: load?.('node:net') ?? require('node:net'),
  os: load?.('node:os') ?? require('node:os'),
  stream: load?.('node:stream') ?? require('node:stream'),
  stringDecoder: load?.('node:string_decoder') ?? require('node:string_decoder'),
  timers: load?.('node:timers') ?? require('node:timers'),
  timersPromises: load?.('node:timers/promises') ?? require('node:timers/promises'),
  util: load?.('node:util') ?? require('node:util'),
  workerThreads: load?.('node:worker_threads') ?? require('node:worker_threads'),
}
