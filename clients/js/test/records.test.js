/** Awkward log records: the README's recipes with the real loggers, large records, bursts and odd values. */
'use strict'

const assert = require('node:assert/strict')
const { execFile } = require('node:child_process')
const dgram = require('node:dgram')
const { once } = require('node:events')
const fs = require('node:fs')
const http = require('node:http')
const path = require('node:path')
const test = require('node:test')
const { promisify } = require('node:util')
const winston = require('winston')
const metlog = require('../lib/index.js')
const transport = require('../lib/pino.js')
const { MetlogTransport } = require('../lib/winston.js')
const { until } = require('./metlog_process.js')
const PATIENT = require('./patient.js')
const { messages, read } = require('./reader.js')

const ROOT = path.join(__dirname, '..')
const VECTORS = JSON.parse(fs.readFileSync(path.join(ROOT, '../../schemas/examples/client.records.json'), 'utf8'))
const FAILURE = `Object.assign(new Error('fetch failed', { cause: new Error('refused') }), { code: 'E_FETCH' })`

const withObjectOfFields = (message) => ({ ...message, fields: Object.fromEntries(message.fields ?? []) })

async function inbox(t) {
  const socket = dgram.createSocket({ type: 'udp4', recvBufferSize: 1 << 22 })
  const received = []
  socket.on('message', (datagram) => received.push(...read(datagram).messages.map(withObjectOfFields)))
  await once(socket.bind(0, '127.0.0.1'), 'listening')
  t.after(() => socket.close())
  return { received, address: `127.0.0.1:${socket.address().port}` }
}

/** The first of the README's examples that has this text. */
function example(text) {
  const examples = fs.readFileSync(path.join(ROOT, 'README.md'), 'utf8').split(/^```.*$/m)
  return examples.find((code) => code.includes(text))
}

/** Runs the README's example for a logger, with more options for it, and then the calls. */
function followRecipe(t, logger, options, calls, count, warnings) {
  const recipe = example(`from '${logger}'`).replace(/(const log = [\w.]+\(\{)/, `$1 ${options}`)
  return run(t, `${recipe}\n${calls}`, count, warnings)
}

/** Runs a program, and returns what it has sent. */
async function run(t, code, count, warnings = /^$/) {
  const { received, address } = await inbox(t)
  // It is in the package, so that `metlog` resolves, also in pino's worker.
  const program = path.join(__dirname, `program-${process.pid}-${address.split(':')[1]}.mjs`)
  fs.writeFileSync(program, code)
  t.after(() => fs.rmSync(program))
  const env = { ...process.env, METLOG_DESTINATION: address, METLOG_STATSD: 'false', METLOG_FLUSH_TIMEOUT_MS: '60000' }
  const { stderr } = await promisify(execFile)(process.execPath, [program], {
    env: { ...env, METLOG_EXIT_TIMEOUT_MS: '60000' },
  })
  assert.match(stderr, warnings)
  await until('the records', () => received.length >= count)
  return received
}

async function throughPino(lines, options) {
  const sent = new metlog.Captured()
  const stream = transport({ destinations: sent, statsd: false, logger: 'shop', ...options })
  await once(stream.end(lines.join('\n')), 'finish')
  return messages(sent).map(withObjectOfFields)
}

function capturing(options) {
  const sent = new metlog.Captured()
  const lines = new metlog.Captured()
  const client = new metlog.Client({ destinations: sent, statsdDestination: lines, ...options })
  const records = async () => (await client.close()) && messages(sent).map(withObjectOfFields)
  return { client, lines, records }
}

test("the README's first examples", async (t) => {
  const server = http.createServer((request, response) => {
    server.seen = request.headers.traceparent
    response.end()
  })
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close())
  const given = `const handle = async () => 1, request = {}, url = 'http://127.0.0.1:${server.address().port}'`
  const [login, refused, slow, span] = await run(t, [given, example('statsdPrefix:'), example('inject(')].join('\n'), 4)
  assert.deepEqual([login.payload, refused.severity, refused.fields.userid], ['user 25', 4, '25'])
  assert.deepEqual([slow.fields.trace_id, server.seen], [span.traceId, `00-${span.traceId}-${span.spanId}-01`])
})

test('pino: lines are read as the listener reads them', async () => {
  const began = Date.now() * 1_000 - 1_000_000
  const found = await throughPino(VECTORS.pino.map((vector) => vector.line))
  assert.equal(found.length, VECTORS.pino.length)
  VECTORS.pino.forEach(({ case: name, severity, timestamp, payload }, at) => {
    const time = found[at].timestamp >= began ? null : found[at].timestamp
    assert.deepEqual([found[at].severity, time, found[at].payload], [severity, timestamp, payload], name)
  })
})

test('pino: the recipe, with custom levels, another message key and awkward fields', async (t) => {
  const options = `customLevels: { audit: 35, emerg: 80, chatter: 5 }, level: 'chatter',
    messageKey: 'text', crlf: true,`
  const calls = `log.audit({ name: 'Ann', time: 12, level: 'gold', id: 2n ** 63n }, 'signed up')
    log.emerg('down')
    log.chatter('hm')
    metlog.init({ destinations: new metlog.Captured() })
    metlog.trace('request', () => log.error(${FAILURE}))`
  const [audit, emerg, chatter, failure] = await followRecipe(t, 'pino', options, calls, 4)
  assert.deepEqual(
    [audit.payload, audit.severity, audit.logger, emerg.severity, chatter.severity],
    ['signed up', 6, 'shop', 0, 7]
  )
  assert.deepEqual(
    { ...audit.fields, pid: 0 },
    { pid: 0, name: 'Ann', time: '12', level: 'gold', id: String(2n ** 63n) }
  )
  assert.ok(audit.timestamp > 1e15)
  assert.deepEqual([failure.payload, failure.severity, failure.fields['err.code']], ['fetch failed', 3, 'E_FETCH'])
  assert.match(failure.fields['err.stack'], /refused/)
  assert.match(failure.fields.trace_id, /^[0-9a-f]{32}$/)
})

test('pino: the recipe, with a formatter of levels and another clock', async (t) => {
  const options = `formatters: { level: (label) => ({ severity: label.toUpperCase() }) },
    timestamp: pino.stdTimeFunctions.unixTime,`
  const [record] = await followRecipe(t, 'pino', options, `log.error('refused'); process.exit()`, 1)
  assert.deepEqual([record.payload, record.severity, record.timestamp % 1e6], ['refused', 3, 0])
  assert.ok(record.timestamp > 1e15)
})

test('winston: the recipe, with colours, errors and awkward fields', async (t) => {
  const options = `level: 'http',
    format: winston.format.combine(winston.format.colorize(), winston.format.timestamp()),`
  const calls = `const cyclic = { ids: new Set([1]) }
    cyclic.self = cyclic
    const broken = { get a() { throw new Error() } }
    metlog.trace('request', () => log.child({ user: 25 }).warn('slow', { cyclic, broken }))
    log.debug('left out')
    log.error(${FAILURE})
    log.error('failed:', ${FAILURE})
    log.http({ message: { status: 200 } })
    process.exit()`
  const all = await followRecipe(t, 'winston', options, calls, 5)
  const [slow, failure, described, request] = all.filter((one) => one.type === 'log')
  assert.deepEqual([slow.payload, slow.severity, slow.logger], ['slow', 4, 'shop'])
  const { trace_id: traceId, span_id: _spanId, ...fields } = slow.fields
  assert.deepEqual(fields, { user: '25', 'cyclic.ids[0]': '1', 'cyclic.self': '<cycle>', broken: '<object>' })
  assert.match(traceId, /^[0-9a-f]{32}$/)
  assert.deepEqual([failure.payload, described.payload], ['fetch failed', 'failed: fetch failed'])
  for (const { severity, fields: found } of [failure, described]) {
    assert.deepEqual([severity, found.code], [3, 'E_FETCH'])
    assert.match(found['exception.stacktrace'], /^Error: fetch failed\n +at .*\nCaused by: Error: refused/s)
  }
  assert.deepEqual([request.payload, request.severity], ['{"status":200}', 6])
})

test("winston: syslog's levels, one of its own, and the transport's options", async () => {
  const { client, records } = capturing()
  const format = winston.format((info) => (info.secret ? false : info))()
  const transports = [new MetlogTransport({ client, level: 'audit', format })]
  const log = winston.createLogger({ levels: { ...winston.config.syslog.levels, audit: 5 }, transports })
  log.emerg('a').crit('b').audit('c').info('left out').error('left out', { secret: true })
  await once(log.end(), 'finish')
  assert.deepEqual(
    (await records()).map((one) => [one.severity, one.fields.level]),
    [
      [0, undefined],
      [2, undefined],
      [6, 'audit'],
    ]
  )
})

test("pino: its own level, time and text win over the application's fields", async (t) => {
  const calls = `log.error({ msg: 'from upstream', levelname: 'INFO', '@timestamp': '2001-01-01T00:00:00Z' }, 'failed')`
  const [{ payload, severity, timestamp, fields }] = await followRecipe(t, 'pino', '', calls, 1)
  assert.deepEqual([payload, severity, fields.msg, fields.levelname], ['failed', 3, 'from upstream', 'INFO'])
  assert.ok(timestamp > 1.7e15)
  const options = `timestamp: false,`
  const [undated] = await followRecipe(t, 'pino', options, `log.info({ ts: 123456789 }, 'id')`, 1)
  assert.deepEqual([undated.timestamp > 1.7e15, undated.fields.ts], [true, '123456789'])
})

test('pino: the recipe, with the level as a status', async (t) => {
  const options = `customLevels: { oops: 55 }, formatters: { level: (status) => ({ status }) },`
  const found = await followRecipe(t, 'pino', options, `log.error('a'); log.oops('b'); log.warn('c')`, 3)
  assert.deepEqual(found.map((one) => one.severity), [3, 3, 4])
})

test('a level with an unknown name is ranked by its neighbours, or warned of once', async (t) => {
  const warn = t.mock.method(process, 'emitWarning', () => {})
  const warned = () => warn.mock.calls.map((call) => /`(\w+)`/.exec(call.arguments[0])[1])
  const ofPino = (levels) => throughPino(Object.values(levels).map((level) => `{"level":${level}}`), { levels })
  const ofWinston = async (levels) => {
    const { client, records } = capturing()
    const labels = Object.keys(levels)
    const log = winston.createLogger({ levels, level: labels.at(-1), transports: [new MetlogTransport({ client })] })
    for (const label of labels) log.log(label, 'a')
    return records()
  }
  for (const [send, levels, severities, labels] of [
    [ofPino, { info: 30, oops: 50 }, [6, 3], []],
    [ofPino, { chat: 0, info: 1, warn: 2, oops: 3, error: 4, doom: 5 }, [7, 6, 4, 4, 3, 3], []],
    [ofPino, { emergency: 0, failure: 1, warn: 2, info: 3, chat: 5 }, [0, 4, 4, 6, 7], []],
    [ofPino, { debug: 1, info: 2, oops: 3 }, [7, 6, 6], ['oops']],
    [ofWinston, { doom: 0, error: 1, problem: 2, warn: 3, info: 4, chat: 5 }, [3, 3, 4, 4, 6, 7], []],
    [ofWinston, { outage: 0, warn: 1, talk: 2 }, [4, 4, 6], ['outage', 'talk']],
    [ofWinston, { disaster: 0, chat: 1 }, [6, 6], ['disaster', 'chat']],
  ]) {
    warn.mock.resetCalls()
    await send(levels)
    assert.deepEqual([(await send(levels)).map((one) => one.severity), warned()], [severities, labels])
  }
})

test("pino: the warning of a level reaches standard error from pino's worker", async (t) => {
  const options = `customLevels: { debug: 1, info: 2, oops: 3 }, useOnlyCustomLevels: true, level: 'debug',`
  const found = await followRecipe(t, 'pino', options, `log.oops('a'); log.oops('b')`, 2, /^metlog .* `oops`.*\n$/)
  assert.deepEqual(found.map((one) => one.severity), [6, 6])
})

test('winston: causes with format.errors, and the members of an AggregateError', async (t) => {
  const calls = `const all = () => new AggregateError([new Error('refused')], 'all failed')
    log.error(all())
    log.error('failed:', all())
    ${example('format.errors({')}
    log.error(${FAILURE})`
  for (const { fields } of await followRecipe(t, 'winston', '', calls, 3)) {
    assert.match(fields['exception.stacktrace'], /failed\n +at .*\nCaused by: Error: refused/s)
  }
})

test('winston: a burst is sent when the process or the client ends', async (t) => {
  const stalled = `log.add(new winston.Transport({ log() {} }))`
  for (const [before, end] of [
    ['', 'process.exit()'],
    ['', 'metlog.close()'],
    ['', `process.on('exit', () => log.error('at exit')); process.exit()`],
    [stalled, 'process.exit()'],
  ]) {
    const calls = `metlog.init({ queueBytes: 8192 })
      ${before}
      for (let n = 0; n < 2000; n += 1) log.info(String(n))
      ${end}`
    const expected = [...Array.from({ length: 2_000 }, (_, n) => String(n)), ...(/at exit/.exec(end) ?? [])]
    const found = await followRecipe(t, 'winston', '', calls, expected.length)
    assert.deepEqual(found.map((one) => one.payload), expected)
  }
})

test('winston: what the socket cannot take of a burst is counted when the client ends', async (t) => {
  const { address } = await inbox(t)
  const client = new metlog.Client({ destinations: address, statsd: false, queueBytes: 8_192, flushTimeoutMs: 1 })
  const { stats, outlets } = client.pipe
  Object.assign(outlets[0].socket, { send() {}, getSendQueueSize: () => outlets[0].bytes })
  const log = winston.createLogger({ transports: [new MetlogTransport({ client })] })
  for (let n = 0; n < 2_000; n += 1) log.info(`record ${n}`)
  await client.close()
  assert.deepEqual([stats.dropped > 0, stats.queued + stats.dropped], [true, 2_000])
})

test('a burst is waited for, although it exceeds the queue', async (t) => {
  const { address } = await inbox(t)
  const sent = new metlog.Captured()
  const options = { ...PATIENT, destinations: address, statsd: false, queueBytes: 8_192 }
  const client = new metlog.Client(options)
  const log = winston.createLogger({ transports: [new MetlogTransport({ client })] })
  for (let n = 0; n < 2_000; n += 1) log.info(`record ${n}`)
  await until('all records', () => client.stats().queued + client.stats().dropped === 2_000)
  assert.deepEqual([client.stats().dropped, client.stats().sendErrors], [0, 0])
  await client.close()

  // A captured destination always has room, so the socket's own queue is watched.
  const { Outlet } = require('../lib/outlet.js')
  const { send } = Outlet.prototype
  let most = 0
  t.mock.method(Outlet.prototype, 'send', function watched(datagram) {
    most = Math.max(most, this.bytes)
    send.call(this, datagram)
  })
  const stream = transport({ ...options, destinations: [address, sent] })
  await once(stream.end('{"level":30,"msg":"record"}\n'.repeat(5_000)), 'finish')
  assert.equal(messages(sent).length, 5_000)
  assert.ok(most > 0 && most < options.queueBytes, String(most))
})

test('a wide record keeps its other fields and is marked', async () => {
  const items = Array.from({ length: 20_000 }, (_, id) => ({ id, name: 'a', price: 1.5 }))
  const stack = 's'.repeat(5_000)
  const { client, records } = capturing()
  winston
    .createLogger({ transports: [new MetlogTransport({ client })] })
    .error('failed', { items, err: stack, user: 25 })
  const [line, short] = await throughPino([
    JSON.stringify({ items, err: stack, user: 25, msg: 'failed' }),
    '{"msg":"short"}',
  ])
  for (const { payload, fields } of [line, ...(await records())]) {
    assert.deepEqual(
      [payload, fields.err, fields.user, fields['items[0].id'], fields['metlog.truncated']],
      ['failed', stack, '25', '0', 'true']
    )
  }
  assert.deepEqual(short.fields, {})
})

test('no record is too large', async () => {
  const texts = ['a', '€', '😀'].flatMap((character) => [0, 50, 300, 30_000].map((count) => character.repeat(count)))
  const lines = texts.flatMap((msg, at) =>
    [0, 1, 5, 12].map((count) => {
      const fields = texts
        .slice(-count || texts.length)
        .map((value, n) => [`${n}${texts[(n + at) % texts.length]}`, value])
      return JSON.stringify({ msg, name: 'cart', trace_id: 'a'.repeat(32), ...Object.fromEntries(fields) })
    })
  )
  for (const options of [{}, { datagramBytes: 512 }, { keyId: 'k', key: 'secret' }]) {
    const found = await throughPino(lines, { ...options, hostname: 'web1', serviceVersion: '1.5', loggerKey: 'name' })
    assert.equal(found.length, lines.length)
    assert.ok(found.every(({ fields }) => fields.trace_id === 'a'.repeat(32) && fields['service.name'] === 'shop'))
    assert.ok(!JSON.stringify(found).includes('\ufffd'))
  }
})

test('instances, sets and errors keep their content', async () => {
  class User {
    name = 'ann'
    roles = new Set(['a'])
  }
  class Card {
    number = 4111
    toJSON() {
      return { last: 11 }
    }
  }
  const failure = Object.assign(
    new Error('fetch failed', { cause: new AggregateError([new Error('refused')], 'all') }),
    { code: 7, config: { key: 1 } }
  )
  const { client, records } = capturing()
  const fields = {
    user: new User(),
    card: new Card(),
    url: new URL('http://a/'),
    input: new (require('node:stream').PassThrough)(),
  }
  client.message(new User(), { fields })
  client.message(failure, { fields: { first: failure } })
  const [plain, failed] = await records()
  assert.equal(plain.payload, '{"name":"ann","roles":["a"]}')
  assert.deepEqual(plain.fields, {
    'user.name': 'ann',
    'user.roles[0]': 'a',
    'card.last': '11',
    url: 'http://a/',
    input: '[PassThrough]',
  })
  assert.match(
    failed.payload,
    /^Error: fetch failed\n +at .*Caused by: AggregateError: all.*Caused by: Error: refused/s
  )
  assert.deepEqual(failed.fields, { first: failed.payload, 'first.code': '7', 'error.code': '7' })

  const sent = new metlog.Captured()
  const tracing = new metlog.Client({ destinations: sent, statsd: false })
  assert.throws(() => tracing.trace('request', { attributes: { user: new User() } }, () => assert.fail(failure)))
  await tracing.close()
  const [{ attributes, events }] = messages(sent)
  assert.match(String(attributes[0][1]), /name.*ann/s)
  assert.equal(Object.fromEntries(events[0][2])['exception.stacktrace'], failed.payload)
})

test('severities as words, in Node and in a browser', async (t) => {
  const given = [...Object.keys(VECTORS.severities), 'loud', -1, 8]
  const expected = [
    ...Object.values(VECTORS.severities).map((severity) => [severity, undefined]),
    [5, 'loud'],
    [5, '-1'],
    [5, '8'],
  ]
  const { client, records } = capturing({ severity: 'notice' })
  let body = ''
  t.mock.method(globalThis, 'fetch', async (_url, request) => (body += request.body) && { status: 201 })
  globalThis.crypto ??= require('node:crypto').webcrypto
  const page = new (await import('../lib/browser.mjs')).Client({ logger: 'web', severity: 'notice' })
  for (const severity of given) for (const one of [client, page]) one.message('', { severity })
  await page.close()
  for (const found of [
    await records(),
    body
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line)),
  ]) {
    assert.deepEqual(
      found.map((one) => [one.severity, one.fields?.severity]),
      expected
    )
  }
})

test('tags', async () => {
  const { client, lines } = capturing()
  client.incr('a', 1, { tags: { region: 'eu', 'k:|': 'x,y|#\n:', unset: undefined } })
  client.decr('b', 2, { tags: ['env:prod', 'canary'], rate: 1 - 1e-12 })
  client.gauge('c', -1, { tags: new Map([['n', 1]]) })
  client.timing('d', 3, { tags: {} })
  client.incr('f', 1, { tags: 'env:prod' })
  client.incr('g', 1, { tags: new Set(['canary']) })
  assert.equal(client.incr('e', 1, { region: 'eu' }), 'dropped')
  await client.close()
  const expected = [
    'a:1|c|#region:eu,k__:x_y___:',
    'b:-2|c|@0.999999999999|#env:prod,canary',
    'c:0|g|#n:1',
    'c:-1|g|#n:1',
    'd:3|ms',
    'f:1|c|#env:prod',
    'g:1|c|#canary',
  ]
  assert.deepEqual(lines.datagrams.join('\n').split('\n'), expected)
})

test('an option that is undefined leaves METLOG_STATSD=false in effect', async (t) => {
  process.env.METLOG_STATSD = 'false'
  t.after(() => delete process.env.METLOG_STATSD)
  metlog.init({ destinations: [], statsd: undefined, statsdDestination: new metlog.Captured() })
  assert.equal(metlog.incr('a'), 'off')
  await metlog.close()
})

test('statsd off reaches every client whose options do not say statsd', async (t) => {
  const local = { destinations: [], statsdDestination: new metlog.Captured() }
  const outcomes = (client) => [client.incr('a'), client.gauge('b', 1), client.timing('c', 1)]
  const [OFF, QUEUED] = ['off', 'queued'].map((outcome) => Array(3).fill(outcome))
  t.after(() => delete process.env.METLOG_STATSD)

  const before = new metlog.Client(local)
  metlog.init({ ...local, statsd: false })
  const after = new metlog.Client(local)
  const exempt = new metlog.Client({ ...local, statsd: true })
  assert.deepEqual([metlog, before, after, exempt].map(outcomes), [OFF, OFF, OFF, QUEUED])
  metlog.init(local)
  assert.deepEqual([metlog, before, after].map(outcomes), [QUEUED, QUEUED, QUEUED])

  process.env.METLOG_STATSD = 'false'
  for (const client of [metlog.client, after]) client.configure(local)
  exempt.configure({ ...local, statsd: true })
  assert.deepEqual([metlog, after, exempt].map(outcomes), [OFF, OFF, QUEUED])
  metlog.init({ ...local, statsd: true })
  assert.deepEqual([metlog, after].map(outcomes), [QUEUED, QUEUED])
  await Promise.all([metlog, before, after, exempt].map((client) => client.close()))
})

test('winston: colour codes are removed from the text', async () => {
  const { client, records } = capturing()
  const log = winston.createLogger({ transports: [new MetlogTransport({ client })] })
  const vectors = VECTORS.pino.filter((vector) => ['colours', 'other terminal codes'].includes(vector.case))
  for (const { line } of vectors) log.info(JSON.parse(line).msg)
  await until('the records', () => client.stats().queued === 2)
  assert.deepEqual((await records()).map((record) => record.payload), ['paid', 'paid\u001b[2J \u001b[31'])
})
