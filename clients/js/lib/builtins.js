/**
 * The runtime's own modules.
 *
 * A bundle in the format of an ES module has no `require`, so that is only the fallback for older runtimes. Each name
 * is spelt out, because bundlers reject a `require` whose argument they cannot read.
 */
'use strict'

module.exports = {
  asyncHooks: process.getBuiltinModule?.('node:async_hooks') ?? require('node:async_hooks'),
  crypto: process.getBuiltinModule?.('node:crypto') ?? require('node:crypto'),
  dgram: process.getBuiltinModule?.('node:dgram') ?? require('node:dgram'),
  dns: process.getBuiltinModule?.('node:dns') ?? require('node:dns'),
  events: process.getBuiltinModule?.('node:events') ?? require('node:events'),
  fs: process.getBuiltinModule?.('node:fs') ?? require('node:fs'),
  net: process.getBuiltinModule?.('node:net') ?? require('node:net'),
  os: process.getBuiltinModule?.('node:os') ?? require('node:os'),
  stream: process.getBuiltinModule?.('node:stream') ?? require('node:stream'),
  stringDecoder: process.getBuiltinModule?.('node:string_decoder') ?? require('node:string_decoder'),
  timers: process.getBuiltinModule?.('node:timers') ?? require('node:timers'),
  timersPromises: process.getBuiltinModule?.('node:timers/promises') ?? require('node:timers/promises'),
  util: process.getBuiltinModule?.('node:util') ?? require('node:util'),
  workerThreads: process.getBuiltinModule?.('node:worker_threads') ?? require('node:worker_threads'),
}
