/**
 * Framework middleware. Each request becomes a span in the caller's trace, the timer `http.request`, and a counter such
 * as `http.response.get.200`. It also gets a scope, for `bind`.
 */
'use strict'

const { watchExpress } = require('./express.js')
const { client: standard } = require('./index.js')
const { extract } = require('./propagation.js')
const { NONE, withFields } = require('./scope.js')

const METHODS = new Set(['get', 'head', 'post', 'put', 'delete', 'options', 'patch', 'trace', 'connect'])
/** The status of a request whose client disconnected, as in nginx. */
const GONE = 499
/** A logger that statsd leaves as it is in a name. */
const PLAIN = /^[\p{L}\p{N}_.-]+$/u

class Measures {
  constructor({ client = standard, prefix = 'http' } = {}) {
    this.client = client
    this.prefix = prefix === '' ? '' : `${prefix}.`
  }

  /** Starts a request's span, named after the method. */
  span(method, path, headers) {
    const word = METHODS.has(String(method).toLowerCase()) ? String(method).toUpperCase() : 'HTTP'
    const attributes = { 'http.request.method': word, 'url.path': String(path).split('?', 1)[0] }
    return this.client.span(word, { kind: 'server', attributes, parent: extract(headers) })
  }

  endSpan(span, status, error, route) {
    if (typeof route === 'string') {
      span.set('http.route', route)
      span.name = `${span.name} ${route}`
    }
    if (error !== undefined) span.exception(error)
    span.set('http.response.status_code', status)
    if (status >= 500 && error === undefined) span.status('error', `HTTP ${status}`)
    span.end()
  }

  /** Non-standard methods count as `other`, to bound the number of names. */
  end(began, method, status) {
    const word = String(method).toLowerCase()
    const code = status >= 100 && status <= 599 ? status : 0
    const milliseconds = Math.round((performance.now() - began) * 1_000) / 1_000
    const [timer, counter] = [`${this.prefix}request`, `${this.prefix}response.${METHODS.has(word) ? word : 'other'}.${code}`]
    this.client.timing(timer, milliseconds)
    this.client.incr(counter)
    // All services share the default names, so each also gets a copy under its own.
    const { settings } = this.client
    if (this.prefix !== 'http.' || settings?.statsdPrefix !== '' || !PLAIN.test(settings.logger)) return
    if (this.client.isTimed(timer)) this.client.timing(`${settings.logger}.${timer}`, milliseconds)
    this.client.incr(`${settings.logger}.${counter}`)
  }
}

/** Watches a `node:http` response, which Express, Fastify and Koa all use. Returns the request's span. `findings` has its
 * route and error by the time it ends. */
function watch(measures, request, response, findings) {
  const span = measures.span(request.method, request.originalUrl ?? request.url, request.headers)
  const began = performance.now()
  let hasEnded = false
  const end = (status) => {
    if (hasEnded) return
    hasEnded = true
    measures.endSpan(span, status, status >= 500 ? findings.error : undefined, findings.route)
    measures.end(began, request.method, status)
  }
  response.once('finish', () => end(response.statusCode))
  response.once('close', () => end(response.writableFinished ? response.statusCode : GONE))
  return span
}

/** Runs the rest of a request in its span, and in a scope that starts empty. */
function serve(span, next) {
  return withFields(NONE, () => span.run(next))
}

/** `app.use(metlog.express())`; also for connect, Polka and a bare `http.createServer`. */
function express(options) {
  const measures = new Measures(options)
  return (request, response, next) => {
    const findings = {}
    const span = watch(measures, request, response, findings)
    if (span.isRecording) watchExpress(request, findings)
    if (next) serve(span, next)
  }
}

/** `app.register(metlog.fastify())`. */
function fastify(options) {
  const measures = new Measures(options)
  const plugin = (app, _options, done) => {
    const found = new WeakMap()
    app.addHook('onRequest', (request, reply, next) => {
      found.set(request, { route: request.routeOptions?.url })
      serve(watch(measures, request.raw, reply.raw, found.get(request)), next)
    })
    app.addHook('onError', (request, _reply, error, next) => {
      if (found.has(request)) found.get(request).error = error
      next()
    })
    done()
  }
  // Opt out of encapsulation, so that the hook applies to all routes.
  plugin[Symbol.for('skip-override')] = true
  plugin[Symbol.for('fastify.display-name')] = 'metlog'
  return plugin
}

/** `app.use(metlog.koa())`. */
function koa(options) {
  const measures = new Measures(options)
  return async (context, next) => {
    const findings = {}
    try {
      return await serve(watch(measures, context.req, context.res, findings), next)
    } catch (error) {
      findings.error = error
      throw error
    } finally {
      findings.route = context._matchedRoute // set by @koa/router
    }
  }
}

/** `app.use(metlog.hono())`. The request ends when the handler returns, because Hono then hands the body off. */
function hono(options) {
  const measures = new Measures(options)
  return async (context, next) => {
    const span = measures.span(context.req.method, context.req.path, context.req.raw.headers)
    const began = performance.now()
    const route = () => (context.req.routePath === '/*' ? undefined : context.req.routePath)
    try {
      await serve(span, next)
    } catch (error) {
      measures.endSpan(span, 500, error, route())
      measures.end(began, context.req.method, 500)
      throw error
    }
    measures.endSpan(span, context.res.status, context.res.status >= 500 ? context.error : undefined, route())
    measures.end(began, context.req.method, context.res.status)
  }
}

module.exports = { express, fastify, hono, koa }
