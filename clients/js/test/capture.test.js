/** `capture` and the destination `stderr` show what is sent, and keep it off the network. */
'use strict'

const assert = require('node:assert/strict')
const { spawnSync } = require('node:child_process')
const fs = require('node:fs')
const path = require('node:path')
const test = require('node:test')
const { setImmediate: nextTurn } = require('node:timers/promises')
const metlog = require('../lib/index.js')
const { messages } = require('./reader.js')

const payloads = (sent) => sent.messages().map((message) => message.payload)

test('`capture` needs no `init`', async () => {
  const sent = await metlog.capture(async (soFar) => {
    metlog.send(['purchase', 'größer'], 'paid', { amount: 9.5 })
    assert.deepEqual(payloads(soFar), ['paid'])
    await nextTurn()
    metlog.trace('no message', () => metlog.incr('orders', 1, { tags: { plan: 'pro' } }))
    metlog.message('late', { type: 'refund', logger: 'bank', severity: 'warning', timestamp: 1_500 })
  })
  const [paid, late, ...others] = sent.messages()
  assert.deepEqual([paid.type, paid.tokens, paid.fields], ['metlog', ['purchase', 'größer'], { amount: '9.5' }])
  assert.deepEqual([late.timestamp, late.type, late.logger, late.severity, late.pid], [1_500_000, 'refund', 'bank', 4, process.pid])
  assert.deepEqual([others, sent.statsdLines(), metlog.send(['a'], 'after')], [[], ['orders:1|c|#plan:pro'], 'off'])
})

test('`capture` takes from every client, and restores each', async () => {
  const real = new metlog.Captured()
  const options = { destinations: real, statsdDestination: real }
  const clients = [metlog.init({ logger: 'shop', statsdPrefix: 'shop', ...options }), new metlog.Client({ logger: 'earlier', ...options })]
  metlog.send(['a'], 'before')

  let sent
  const failing = metlog.capture((soFar) => {
    sent = soFar
    clients.push(new metlog.Client({ logger: 'later', ...options }))
    for (const client of clients) client.send(['a'], 'inside')
    metlog.incr('inside')
    metlog.init({ logger: 'again', statsd: false, destinations: real })
    assert.deepEqual([metlog.send(['a'], 'inside'), metlog.incr('off')], ['queued', 'off'])
    throw new RangeError('of the test')
  })
  await assert.rejects(failing, RangeError)

  for (const client of clients) {
    client.send(['a'], 'after')
    client.incr('after')
    await client.close()
  }
  assert.deepEqual(sent.messages().map((message) => message.logger), ['shop', 'earlier', 'later', 'again'])
  assert.deepEqual(sent.statsdLines(), ['shop.inside:1|c'])
  assert.deepEqual(real.messages().map(({ logger, payload }) => `${logger} ${payload}`), ['shop before', 'shop after', 'earlier after', 'later after'])
  assert.deepEqual(real.statsdLines(), ['shop.after:1|c', 'after:1|c', 'after:1|c'])
})

test('the newest capture takes over, in whichever order they end', async () => {
  const first = metlog.capture(() => metlog.send(['a'], 'first'))
  const second = await metlog.capture(async () => {
    await first
    const inner = await metlog.capture(() => metlog.send(['a'], 'inner'))
    assert.deepEqual(payloads(inner), ['inner'])
    metlog.send(['a'], 'second')
  })
  assert.deepEqual([payloads(await first), payloads(second), metlog.send(['a'], 'after')], [['first'], ['second'], 'off'])
})

test("the decoder agrees with the tests' own", async () => {
  const sent = new metlog.Captured()
  const client = new metlog.Client({ destinations: sent, statsd: false, logger: 'shop', keyId: 'k', key: 'secret' })
  for (const size of [0, 1, 127, 128, 2_000, 12_000]) {
    client.message('é'.repeat(size), { tokens: ['t'.repeat(size), ''], fields: { ['k'.repeat(size)]: size }, timestamp: size * 2e8 })
    client.message(size, { logger: 'other', severity: size % 8 })
  }
  client.message('', { fields: { 'a.b': 1, a: { b: 2 } } })
  await client.close()
  const expected = messages(sent).map(({ envVersion: _, fields, ...rest }) => ({ ...rest, fields: Object.fromEntries(fields) }))
  expected.at(-1).fields = { 'a.b': '1', 'a.b#2': '2' }
  assert.deepEqual(sent.messages(), expected)
})

/** Runs a program in which a socket or a lookup would fail, and returns the lines that it prints on stderr. */
function onALaptop(code) {
  const program = `require('node:dgram').createSocket = require('node:dns').lookup = () => process.exit(3)
    const metlog = require('./lib/index.js')
    metlog.init({ logger: 'shop', host: 'localhost', fields: { env: 'dev' } })
    ${code}`
  const options = { cwd: path.join(__dirname, '..'), env: { METLOG_DESTINATION: 'stderr' }, encoding: 'utf8' }
  const { status, stderr } = spawnSync(process.execPath, ['-e', program], options)
  assert.equal(status, 0, stderr)
  return stderr.trimEnd().split('\n').map((line) => JSON.parse(line))
}

test('stderr gets a line for each call, at once', () => {
  const [first, counter, own, ...many] = onALaptop(`
    metlog.message('a "line"\\n', { tokens: ['größer'], timestamp: 1358509787250.5 })
    metlog.incr('orders')
    console.error('"own"')
    for (let n = 0; n < 3000; n += 1) metlog.send(['many'], String(n))
    process.exit(0)`)
  assert.deepEqual([first.timestamp, first.payload], ['2013-01-18T11:49:47.250500Z', 'a "line"\n'])
  assert.deepEqual([first.logger, first.tokens, first.fields], ['shop', ['größer'], { env: 'dev' }])
  assert.deepEqual([counter.fields, own], [{ name: 'orders' }, 'own'])
  assert.deepEqual(many.map((line) => Number(line.payload)), [...Array(3000).keys()])
})

test('statsd lines are printed as in the shared vectors', () => {
  const vectors = JSON.parse(fs.readFileSync(path.join(__dirname, '../../../schemas/examples/client.stderr.json'), 'utf8'))
  const lines = onALaptop(`for (const line of ${JSON.stringify(Object.keys(vectors))}) metlog.client.line(line)`)
  assert.deepEqual(lines.map(({ timestamp: _, env_version: _version, ...rest }) => rest), Object.values(vectors))
})
