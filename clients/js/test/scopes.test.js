/** Which fields a message gets, and that none reaches another job or request. */
'use strict'

const assert = require('node:assert/strict')
const { once } = require('node:events')
const fs = require('node:fs')
const path = require('node:path')
const { Writable } = require('node:stream')
const test = require('node:test')
const { setImmediate: nextTurn } = require('node:timers/promises')
const { overEnvironment } = require('../lib/config.js')
const middleware = require('../lib/http.js')
const metlog = require('../lib/index.js')
const { MetlogTransport } = require('../lib/winston.js')
const { until } = require('./metlog_process.js')

const REQUESTS = 8

/** The fields of each message that `run` sends, by its payload, without the IDs of spans. */
async function fieldsOf(run) {
  const withoutIds = ({ trace_id: _trace, span_id: _span, ...fields }) => fields
  return Object.fromEntries((await metlog.capture(run)).messages().map(({ payload, fields }) => [payload, withoutIds(fields)]))
}

test('fields are merged as in the shared vectors', async () => {
  for (const one of JSON.parse(fs.readFileSync(path.join(__dirname, '../../../schemas/examples/client.fields.json'), 'utf8'))) {
    const send = ([first, ...inner]) => {
      if (first) return metlog.scope(first, () => send(inner))
      if (one.scopes.length > 0) metlog.bind(one.bound)
      metlog.send(['a'], 'send', Object.keys(one.own).length > 0 ? one.own : undefined)
      return metlog.message('message', { fields: new Map(Object.entries(one.own)) })
    }
    const found = await fieldsOf(() => metlog.init({ fields: one.process }) && send(one.scopes))
    assert.deepEqual(found, { send: one.fields, message: one.fields }, one.name)
  }
})

test('a nested value is replaced whole, and read once', async () => {
  const user = { id: 1, name: 'ann' }
  const job = () => {
    user.id = 9
    metlog.send(['a'], 'scope')
    metlog.send(['a'], 'own', { user: { id: 2 } })
    metlog.send(['a'], 'dotted', { 'user.id': 3 })
    metlog.bind({ user: { id: 4 } })
    metlog.send(['a'], 'bound')
  }
  assert.deepEqual(await fieldsOf(() => metlog.scope({ user }, job)), {
    scope: { 'user.id': '1', 'user.name': 'ann' },
    own: { 'user.id': '2' },
    dotted: { 'user.id': '3', 'user.name': 'ann' },
    bound: { 'user.id': '4' },
  })
})

test('the fields of the variable and the option are merged', (t) => {
  process.env.METLOG_FIELDS = 'a=1, b = x=y, c=x=y'
  t.after(() => delete process.env.METLOG_FIELDS)
  assert.deepEqual(Object.fromEntries(overEnvironment({ fields: { b: 2 } }).fields), { a: '1', b: 2, c: 'x=y' })
  for (const fields of ['env', '=prod', ['env'], 7]) assert.throws(() => metlog.init({ fields }), /`fields`.*env=prod/)
})

test('fields count towards the size, and become no tags or baggage', async () => {
  const sent = await metlog.capture(() => {
    metlog.init({ datagramBytes: 512, hostname: 'web1', fields: { env: 'e'.repeat(200) } })
    assert.deepEqual([metlog.send(['a'], 'p'), metlog.send(['a'], 'p'.repeat(300))], ['queued', 'oversize'])
    metlog.scope({ job: 'j'.repeat(300) }, () => {
      assert.equal(metlog.send(['a'], 'p'), 'oversize')
      assert.deepEqual(metlog.span('job').context.baggage, {})
      metlog.incr('jobs')
    })
  })
  assert.deepEqual(sent.statsdLines(), ['jobs:1|c'])
})

test('`bind` outside a scope warns once, and does nothing', async (t) => {
  const warn = t.mock.method(process, 'emitWarning', () => {})
  const found = await fieldsOf(() => {
    assert.throws(() => metlog.scope({ job: 7 }, () => assert.fail()))
    metlog.bind({ user: 1 })
    metlog.bind({ user: 2 })
    metlog.send(['a'], 'm')
  })
  assert.deepEqual([found, warn.mock.callCount()], [{ m: {} }, 1])
})

test('concurrent jobs keep their fields apart, and a bound one outlasts its function', async () => {
  const logIn = async (user) => {
    await nextTurn()
    metlog.bind({ user })
  }
  const job = (number) =>
    metlog.scope({ job: number }, async () => {
      await logIn(number)
      await nextTurn()
      metlog.send(['a'], String(number))
      return metlog.contextFields()
    })
  const batch = async () => {
    assert.deepEqual((await Promise.all([job(1), job(2)]))[1], { batch: '7', job: '2', user: '2' })
    metlog.send(['a'], 'parent')
  }
  assert.deepEqual(await fieldsOf(() => metlog.scope({ batch: 7 }, batch)), {
    1: { batch: '7', job: '1', user: '1' },
    2: { batch: '7', job: '2', user: '2' },
    parent: { batch: '7' },
  })
})

/** Each starts a server, whose hook calls `logIn`, and whose handler reads a body and calls `buy`. */
const SERVERS = {
  express(logIn, buy) {
    const express = require('express')
    const app = express().use(middleware.express())
    app.use((request, _response, next) => logIn(request.url).then(next), express.json())
    app.post('/:name', (request, response) => buy(request.url).then(() => response.end()))
    return app.listen(0, '127.0.0.1')
  },
  async fastify(logIn, buy) {
    const app = require('fastify')()
    await app.register(middleware.fastify())
    app.addHook('onRequest', async (request) => logIn(request.url))
    app.post('/:name', async (request) => buy(request.url))
    await app.listen({ port: 0, host: '127.0.0.1' })
    return app.server
  },
  koa(logIn, buy) {
    const app = new (require('koa'))().use(middleware.koa())
    app.use((context, next) => logIn(context.url).then(next))
    app.use(async (context) => (context.body = await buy(context.url)))
    return app.listen(0, '127.0.0.1')
  },
  hono(logIn, buy) {
    const app = new (require('hono').Hono)().use(middleware.hono())
    app.use((context, next) => logIn(context.req.path).then(next))
    app.post('/:name', async (context) => (await context.req.json()) && context.text(await buy(context.req.path)))
    return require('@hono/node-server').serve({ fetch: app.fetch, port: 0, hostname: '127.0.0.1' })
  },
}

for (const [name, start] of Object.entries(SERVERS)) {
  test(`concurrent requests to ${name} keep their fields apart`, async (t) => {
    let arrived = 0
    const logIn = async (url) => {
      await nextTurn()
      if (url.startsWith('/user')) metlog.bind({ user: url })
    }
    const buy = async (url) => {
      arrived += 1
      const round = Math.ceil(arrived / REQUESTS)
      await until('all requests of the round', () => arrived >= round * REQUESTS)
      return metlog.send(['a'], url)
    }
    const server = await metlog.scope({ server: true }, () => start(logIn, buy))
    if (!server.listening) await once(server, 'listening')
    t.after(() => server.close().closeAllConnections())

    // The second round reuses the connections of the first.
    const rounds = [0, 1].map((round) => Array.from({ length: REQUESTS }, (_, n) => `/${round === 0 && n % 2 ? 'user' : 'guest'}${round}${n}`))
    const options = { method: 'POST', headers: { 'content-type': 'application/json' }, body: JSON.stringify(['x'.repeat(90_000)]) }
    const post = async (url) => (await fetch(`http://127.0.0.1:${server.address().port}${url}`, options)).text()
    const found = await fieldsOf(async () => {
      for (const urls of rounds) await Promise.all(urls.map(post))
    })
    assert.deepEqual(found, Object.fromEntries(rounds.flat().map((url) => [url, url.startsWith('/user') ? { user: url } : {}])))
  })
}

test('a record that winston holds back keeps the scope in which it was logged', async () => {
  const winston = require('winston')
  const slow = new Writable({ objectMode: true, highWaterMark: 1, write: (_info, _encoding, done) => setImmediate(done) })
  slow.log = () => {}
  const copying = winston.format((info) => ({ ...info }))()
  const log = winston.createLogger({ format: copying, transports: [slow, new MetlogTransport()] })
  const expected = {}
  const found = await fieldsOf(async (sent) => {
    for (let n = 0; n < 200; n += 1) {
      expected[n] = n % 3 === 0 ? {} : { user: String(n) }
      if (n % 3 === 0) log.info(String(n))
      else metlog.scope({ user: n }, () => (n % 2 ? log : log.child({})).info(String(n)))
    }
    assert.ok(sent.messages().length < 100, 'most are held back')
    await until('all records', () => sent.messages().length === 200)
  })
  assert.deepEqual(found, expected)
})

test('a long record keeps the shared fields', async () => {
  const sent = await metlog.capture(() => {
    metlog.init({ fields: { env: 'e'.repeat(900) } })
    metlog.scope({ job: 'j'.repeat(900) }, () => new MetlogTransport().log({ level: 'info', message: 'x'.repeat(100_000) }))
  })
  assert.deepEqual(sent.messages()[0].fields, { env: 'e'.repeat(900), job: 'j'.repeat(900), 'metlog.truncated': 'true' })
})
