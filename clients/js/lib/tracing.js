/** What a program needs of tracing before it has a span: the current context. The first span loads the rest. */
'use strict'

const { AsyncLocalStorage } = require('./builtins.js').asyncHooks
const { shared } = require('./shared.js')
const { warnOnce } = require('./warn.js')

/** The field, and the attribute of a resource, that holds `serviceVersion`. */
const VERSION = 'service.version'

/** @typedef {import('./propagation.js').Context} Context */

/**
 * One per process: an instance per request would leak.
 * @type {import('node:async_hooks').AsyncLocalStorage<{ context: Context }>}
 */
const current = new AsyncLocalStorage()

/**
 * Returns the current span's IDs as the fields of a log record, such as for pino's `mixin`.
 * @returns {{ trace_id?: string, span_id?: string }}
 */
function traceFields() {
  const context = currentContext()
  return context === undefined ? {} : { trace_id: context.traceId, span_id: context.spanId }
}

/**
 * Returns the current span's context, for injecting into a request.
 * @returns {Context | undefined}
 */
function currentContext() {
  return current.getStore()?.context
}

/** Stands in for a span while `spans.js` cannot be loaded. It records nothing, and belongs to no trace. */
class InertSpan {
  name = ''
  isRecording = false
  /** @type {Context} */
  context = { traceId: '0'.repeat(32), spanId: '0'.repeat(16), flags: 0, traceState: '', baggage: {}, isDecided: false, isDebug: false }

  set() { return this }
  event() { return this }
  link() { return this }
  status() { return this }
  exception() { return this }
  end() {}

  /**
   * @template T
   * @param {() => T} inside
   * @returns {T}
   */
  run(inside) {
    return inside()
  }
}

/** @type {any} */
let loaded

/**
 * Returns the class of spans. Its `require` is spelt out, so that bundlers include the module.
 * Loading fails if, for example, the process has no file descriptor left. The next span then tries again.
 * @returns {any}
 */
function spanClass() {
  if (loaded === undefined) {
    try {
      loaded = require('./spans.js').Span
    } catch (error) {
      warnOnce(`metlog: spans are not recorded until tracing can be loaded: ${error}`)
      return InertSpan
    }
    loaded.prototype.constructor = Span
  }
  return loaded
}

/**
 * Stands in for the class among the exports, which an ES module cannot compute on demand.
 * @type {any}
 */
const Span = new Proxy(function () {}, {
  get: (_, key) => spanClass()[key],
  construct: (_, parameters, target) => Reflect.construct(spanClass(), parameters, target),
})

module.exports = shared('spans', { Span, VERSION, current, currentContext, spanClass, traceFields })
