/** The end of a process: `exit` handlers, signals and timeouts, with the default options. */
'use strict'

const assert = require('node:assert/strict')
const { spawn } = require('node:child_process')
const { once } = require('node:events')
const path = require('node:path')
const test = require('node:test')
const metlog = require('../lib/index.js')
const { until } = require('./metlog_process.js')
const { read } = require('./reader.js')
const { sink } = require('./sink.js')

const INDEX = JSON.stringify(path.join(__dirname, '../lib/index.js'))
const NODE_ONLY = { skip: globalThis.Bun || globalThis.Deno ? 'only Node opens a socket synchronously' : false }

/** Runs `body` in a process whose socket is open, and whose event loop has turned. Returns how the process ended and what it printed. */
async function run(t, body, options = {}) {
  const [server, statsd] = [await sink(t), await sink(t)]
  const program = `const metlog = require(${INDEX})
    const options = ${JSON.stringify({ destinations: server.address, statsdDestination: statsd.address, ...options })}
    const send = (payload) => metlog.send(['a'], payload)
    const print = (text) => require('node:fs').writeSync(1, String(text))
    const signal = (name) => { setInterval(() => {}, 1_000); process.kill(process.pid, name) }
    const { pipe } = metlog.init(options)
    const start = () => { if (pipe.all().every((outlet) => outlet.isConnected)) { ${body} } else setTimeout(start, 1) }
    setImmediate(start)`
  const child = spawn(process.execPath, ['-e', program], { stdio: ['ignore', 'pipe', 'inherit'], timeout: 30_000, killSignal: 'SIGKILL' })
  let printed = ''
  child.stdout.on('data', (more) => (printed += more))
  const [code, signal] = await once(child, 'close')
  const expect = async (...payloads) => {
    await until('the messages', () => server.messages().length >= payloads.length)
    assert.deepEqual(server.messages().map(({ payload }) => payload), payloads)
  }
  return { ended: signal ?? code, printed, expect, server, statsd }
}

for (const ending of ['', 'process.exit()']) {
  test(`calls in exit handlers arrive after \`${ending}\``, async (t) => {
    const { printed, expect, statsd } = await run(t, `send('before')
      process.prependListener('exit', () => send('first'))
      process.on('exit', () => print([send('last'), metlog.incr('exits')]))
      ${ending}`)
    assert.equal(printed, 'queued,queued')
    await expect('before', 'first', 'last')
    await until('the counter', () => statsd.received.map(String).includes('exits:1|c'))
  })
}

test('a drop in an exit handler is reported', async (t) => {
  const { server } = await run(t, `process.on('exit', () => send('x'.repeat(70_000)))`)
  await until('the count', () => server.received.some((one) => read(one).header.dropped === 1))
})

test('a client created in an exit handler sends', NODE_ONLY, async (t) => {
  const { expect } = await run(t, `process.on('exit', () => new metlog.Client(options).send(['a'], 'late'))`)
  await expect('late')
})

test('a call in an exit handler is dropped if its hostname is unresolved', async (t) => {
  const { printed } = await run(t, `process.on('exit', () => {
    metlog.init({ destinations: options.destinations.replace('127.0.0.1', 'localhost'), statsd: false })
    print([send('late'), metlog.stats().dropped])
  })`)
  assert.equal(printed, 'dropped,1')
})

for (const name of ['SIGTERM', 'SIGINT']) {
  test(`${name} flushes and still ends the process`, async (t) => {
    const { ended, expect } = await run(t, `send('last'); signal('${name}')`)
    assert.equal(ended, name)
    await expect('last')
  })
}

// Bun does not report the removal of a `once` listener.
for (const add of ['on', 'once', ...(globalThis.Bun ? [] : ['prependOnceListener'])]) {
  test(`a listener added by ${add} decides how the process ends`, async (t) => {
    const { ended, expect } = await run(t, `process.${add}('SIGTERM', () => setTimeout(() => { send('done'); process.exit(7) }, 50))
      send('before'); signal('SIGTERM')`)
    assert.equal(ended, 7)
    await expect('before', 'done')
  })
}

test('a listener that raises the signal again if it is the last one ends the process', async (t) => {
  const { ended, expect } = await run(t, `process.on('SIGTERM', function last() {
      if (process.listenerCount('SIGTERM') > 1) return
      send('cleanup')
      process.removeListener('SIGTERM', last)
      process.kill(process.pid, 'SIGTERM')
    })
    send('before'); signal('SIGTERM')`)
  assert.equal(ended, 'SIGTERM')
  await expect('before', 'cleanup')
})

test('a second signal flushes too', async (t) => {
  const { ended, expect } = await run(t, `process.once('SIGTERM', () => setImmediate(() => { send('second'); signal('SIGTERM') }))
    send('first'); signal('SIGTERM')`)
  assert.equal(ended, 'SIGTERM')
  await expect('first', 'second')
})

test('two versions of the package both flush', NODE_ONLY, async (t) => {
  const { ended, server } = await run(t, `for (const name of Object.keys(require.cache)) delete require.cache[name]
    require(${JSON.stringify(require.resolve('../package.json'))}).version = '0.0.0'
    require(${INDEX}).init(options).send(['a'], 'copy')
    send('original'); signal('SIGTERM')`)
  assert.equal(ended, 'SIGTERM')
  await until('both messages', () => server.messages().length === 2)
})

for (const name of ['SIGTERM', 'SIGINT']) {
  test(`${name} ends a script that never returns to the event loop`, async (t) => {
    const { address } = await sink(t)
    const program = `const metlog = require(${INDEX})
      metlog.init({ destinations: '${address}', statsd: false })
      Promise.resolve().then(() => {
        process.kill(process.pid, '${name}')
        for (;;) Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10)
      })`
    const child = spawn(process.execPath, ['-e', program], { stdio: 'inherit', timeout: 30_000, killSignal: 'SIGKILL' })
    const [, signal] = await once(child, 'close')
    assert.equal(signal, name)
  })
}

test('without handleSignals, a signal ends a process whose event loop is blocked', async (t) => {
  const { ended } = await run(t, `signal('SIGTERM'); for (;;);`, { handleSignals: false })
  assert.equal(ended, 'SIGTERM')
})

test('exit and signals give up on a stalled socket', async (t) => {
  const stall = `pipe.outlets[0].socket.send = () => {}; send('stuck')`
  assert.equal((await run(t, stall)).ended, 0)
  assert.equal((await run(t, `${stall}; signal('SIGTERM')`)).ended, 'SIGTERM')
})

test('flush gives up after its timeout', async () => {
  for (const [options, argument, expected] of [[{}, undefined, 1_000], [{ flushTimeoutMs: 1_200 }, undefined, 1_200], [{ flushTimeoutMs: 0 }, 50, 50]]) {
    const client = new metlog.Client({ destinations: new metlog.Captured(), statsd: false, ...options })
    client.pipe.outlets[0].bytes = 1
    const started = performance.now()
    assert.equal(await client.flush(argument), false)
    assert.ok(performance.now() - started >= expected)
    client.pipe.outlets[0].bytes = 0
    await client.close()
  }
  const { settings } = new metlog.Client({ destinations: [], statsd: false })
  assert.deepEqual([settings.flushTimeoutMs, settings.exitTimeoutMs], [1_000, 250])
})
