/** The client under hostile arguments, oversized data, and destinations that fail. */
'use strict'

const assert = require('node:assert/strict')
const { spawnSync } = require('node:child_process')
const dgram = require('node:dgram')
const dns = require('node:dns')
const { once } = require('node:events')
const test = require('node:test')
const timers = require('node:timers')
const metlog = require('../lib/index.js')
const pino = require('../lib/pino.js')
const { extract, inject } = require('../lib/propagation.js')
const { messages } = require('./reader.js')

const BAD = [null, Symbol('s'), Object.create(null), NaN, 5n, '0.5', [1], { traceId: 'x', spanId: 1 }, { get a() { throw new Error('a') } }]

function capturing(...more) {
  const sent = new metlog.Captured()
  return { sent, client: new metlog.Client({ destinations: [sent, ...more], statsdDestination: new metlog.Captured(), queueBytes: 8_192 }) }
}

/** A Node client and a browser client. */
async function both(t) {
  t.mock.method(globalThis, 'fetch', async () => ({ status: 201 }))
  globalThis.crypto ??= require('node:crypto').webcrypto
  const browser = await import('../lib/browser.mjs')
  return [capturing().client, new browser.Client({ logger: 'web' })]
}

test('never_raises: names, values, rates and options', async (t) => {
  for (const client of await both(t)) {
    const calls = ['incr', 'decr', 'count', 'gauge', 'gaugeDelta', 'timing', 'histogram', 'set', 'send', 'message']
    for (const call of calls.filter((name) => client[name])) {
      for (const bad of BAD) for (const all of [[bad, 1], ['n', bad], ['n', 1, bad]]) assert.equal(typeof client[call](...all), 'string')
    }
    assert.deepEqual([client.incr('n', 1, null), client.incr('n', 1, Symbol('s')), client.decr('n', null)], ['queued', 'dropped', 'dropped'])
    assert.equal(client.message('x', { timestamp: 1e300 }), 'dropped')
    await client.close()
  }
})

test('never_raises: spans and propagation', async () => {
  const { client, sent } = capturing()
  for (const bad of BAD) {
    client.span(bad, bad).set(bad, bad).event(bad, bad).link(bad, bad).status(bad, bad).exception(bad).end()
    client.span('s', { kind: bad, parent: bad, attributes: bad }).end()
  }
  await client.close()
  assert.equal(messages(sent).length, 2 * BAD.length)
  assert.equal(extract(undefined), undefined)
  assert.deepEqual(inject({ baggage: { a: '\ud800' } }), { baggage: 'a=%EF%BF%BD' })
})

test('a lazy thenable runs once, inside its span', async (t) => {
  const [node, browser] = await both(t)
  const runs = []
  const query = () => ({ then: (resolve) => resolve(runs.push(metlog.currentContext() !== undefined)) })
  assert.deepEqual([await node.trace('q', query), await node.time('q', query), await browser.time('q', query)], [1, 2, 3])
  assert.deepEqual(runs, [true, false, false])
  await browser.close()
})

test('an ignored rejection stays unhandled', () => {
  const program = `require(${JSON.stringify(require.resolve('../lib/index.js'))}).trace('t', async () => { throw new Error('boom') })`
  assert.match(String(spawnSync(process.execPath, ['-e', program]).stderr), /Error: boom/)
})

test('an unresolvable destination does not starve the others', async (t) => {
  t.mock.method(dns, 'lookup', (_host, _options, done) => done(new Error('ENOTFOUND')))
  const { client, sent } = capturing('nowhere.invalid:1')
  for (let n = 0; n < 1_000; n += 1) assert.equal(client.send(['a'], 'x'.repeat(500)), 'queued')
  const { stats } = client.pipe
  assert.equal(await client.close(), false)
  assert.equal(messages(sent).length, 1_000)
  assert.ok(stats.sendErrors >= stats.datagrams)
})

for (const failing of ['lookup', 'connect']) {
  test(`a failed ${failing} is retried without further traffic`, { timeout: 30_000 }, async (t) => {
    const server = dgram.createSocket('udp4').bind(0, '127.0.0.1')
    t.after(() => server.close())
    await once(server, 'listening')
    const real = setTimeout
    t.mock.method(globalThis, 'setTimeout', (run, ms) => real(run, ms === 5_000 ? 50 : ms))
    const lookup = t.mock.method(dns, 'lookup', (_host, _options, done) => done(null, [{ address: '127.0.0.1', family: 4 }]))
    if (failing === 'lookup') lookup.mock.mockImplementationOnce((_host, _options, done) => done(new Error('EAI_AGAIN')))
    else t.mock.method(dgram.Socket.prototype, 'connect', function () { this.emit('error', new Error('ENETUNREACH')) }, { times: 1 })
    const client = new metlog.Client({ destinations: [], statsdDestination: `flaky.invalid:${server.address().port}` })
    client.incr('kept')
    assert.equal(String((await once(server, 'message'))[0]), 'kept:1|c')
    await client.close()
  })
}

test('a name keeps its address while that is among the answers', async (t) => {
  let addresses = ['127.0.0.2', '127.0.0.3']
  t.mock.method(dgram.Socket.prototype, 'connect', () => {})
  t.mock.method(dns, 'lookup', (_host, _options, done) => done(null, addresses.map((address) => ({ address, family: 4 }))))
  const client = new metlog.Client({ destinations: [], statsdDestination: 'two.invalid:9' })
  const outlet = client.pipe.statsdOutlet
  for (const [answer, expected] of [[[3, 2], '127.0.0.2'], [[4, 3], '127.0.0.4'], [[2, 3, 4], '127.0.0.4']]) {
    addresses = answer.map((last) => `127.0.0.${last}`)
    outlet.lookUp()
    assert.equal(outlet.address, expected)
  }
  await client.close()
})

test('a slow resolver is asked again only for traffic, which heartbeats are not', async (t) => {
  const server = dgram.createSocket('udp4').bind(0, '127.0.0.1')
  t.after(() => server.close())
  await once(server, 'listening')
  let now = performance.now()
  let lookupMs = 3_000
  t.mock.method(performance, 'now', () => now)
  const timeouts = t.mock.method(timers, 'setTimeout').mock
  const lookups = t.mock.method(dns, 'lookup', (_host, _options, done) => {
    now += lookupMs
    done(null, [{ address: '127.0.0.1', family: 4 }])
  }).mock
  const counts = () => [lookups.callCount(), timeouts.calls.filter((call) => call.arguments[1] === 5_000).length]
  const client = new metlog.Client({ destinations: `slow.invalid:${server.address().port}`, statsd: false })
  const send = () => {
    client.send([], 'a')
    client.pipe.flushNow()
  }
  send()
  now += 60_000
  client.pipe.sendHeartbeat()
  assert.deepEqual(counts(), [1, 0])
  lookupMs = 1
  send()
  assert.deepEqual(counts(), [2, 1])
  t.mock.restoreAll()
  await client.close()
})

test('span_too_large', async () => {
  const sent = new metlog.Captured()
  const client = new metlog.Client({ destinations: sent, statsd: false, datagramBytes: 1_432 })
  client.span('long', { attributes: { path: '/'.repeat(5_000) } }).exception(new Error('x'.repeat(5_000))).end()
  client.trace('many', (span) => Array.from({ length: 100 }, () => span.event('e'.repeat(50))))
  await client.close()
  const [long, many] = messages(sent)
  assert.deepEqual([long.attributes, long.status], [[['path', `${'/'.repeat(255)}…`]], [2, `${'x'.repeat(255)}…`]])
  assert.ok(many.events.length > 0 && many.events.length + many.leftOut[1] === 100)
})

test('cyclic, exponential and re-entrant values', async () => {
  const { client, sent } = capturing()
  const cyclic = {}
  for (const key of 'abcdefgh') cyclic[key] = cyclic
  let wide = [0]
  for (let n = 0; n < 12; n += 1) wide = Array(10).fill(wide)
  assert.deepEqual([client.message('', { fields: cyclic }), client.message('', { fields: { wide } })], ['queued', 'oversize'])
  const logging = Object.create({ toString: () => client.send(['inner']) })
  client.span('s').set({ logging, cyclic, wide }).end()
  await client.close()
  const [message, inner, span] = messages(sent)
  assert.deepEqual([message.fields[0], inner.tokens, span.leftOut], [['a', '<cycle>'], ['inner'], [1, 0, 0]])
})

test('hostile headers cost linear time and bounded memory', () => {
  const traceparent = `00-${'1'.repeat(32)}-${'1'.repeat(16)}-01`
  // In quadratic time this would take hours.
  assert.equal(extract({ traceparent, tracestate: `a=${' '.repeat(5_000_000)}b` }).traceState, '')
  assert.equal(Object.keys(extract(Array.from({ length: 60 }, (_, n) => [`uberctx-${n}`, 'v'.repeat(3_000)])).baggage).length, 2)
})

test('pino: long stacks, level labels, split characters and odd lines', async () => {
  const sent = new metlog.Captured()
  const stream = pino({ destinations: sent, statsd: false })
  const bytes = Buffer.from(`${JSON.stringify({ msg: 'é', level: 'error', err: { stack: 's'.repeat(70_000) } })}\nnull\n`)
  stream.write(bytes.subarray(0, 9))
  await once(stream.end(bytes.subarray(9)), 'finish')
  const [error, odd] = messages(sent)
  assert.deepEqual([error.payload, error.severity, odd.payload], ['é', 3, 'null'])
  assert.match(error.fields[0][1], /^s{40000,}…$/)
})
