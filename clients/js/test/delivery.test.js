/** Everything arrives from bundles, Next.js, terminated worker threads and synchronous jobs, and from a new address. */
'use strict'

const assert = require('node:assert/strict')
const { execFile, spawn, spawnSync } = require('node:child_process')
const fs = require('node:fs')
const os = require('node:os')
const path = require('node:path')
const test = require('node:test')
const { promisify } = require('node:util')
const { freePort, until } = require('./metlog_process.js')
const { sink } = require('./sink.js')

const ROOT = path.join(__dirname, '..')
/** The `node_modules` with esbuild and Next.js. */
const BUNDLERS = process.env.METLOG_BUNDLERS
const WITH_BUNDLERS = { skip: BUNDLERS ? false : 'METLOG_BUNDLERS names no directory' }
const WITH_NAMESPACE = { skip: spawnSync('unshare', ['-rn', 'true']).status === 0 ? false : 'needs user namespaces' }

/** A directory with these files, and the package installed twice. Its programs send to two sockets of the test. */
async function application(t, files, { host = '127.0.0.1', parent = os.tmpdir() } = {}) {
  const cwd = fs.mkdtempSync(path.join(parent, 'metlog-app-'))
  t.after(() => fs.rmSync(cwd, { recursive: true, force: true }))
  for (const copy of ['metlog', 'metlog-copy']) {
    for (const name of ['lib', 'package.json']) {
      fs.cpSync(path.join(ROOT, name), path.join(cwd, 'node_modules', copy, name), { recursive: true })
    }
  }
  for (const [name, text] of Object.entries(files)) {
    fs.mkdirSync(path.dirname(path.join(cwd, name)), { recursive: true })
    fs.writeFileSync(path.join(cwd, name), text)
  }
  const server = await sink(t)
  const statsd = await sink(t)
  const env = {
    ...process.env,
    METLOG_DESTINATION: `${host}:${server.port}`,
    METLOG_STATSD_DESTINATION: `${host}:${statsd.port}`,
    METLOG_FLUSH_TIMEOUT_MS: '30000',
    METLOG_EXIT_TIMEOUT_MS: '30000',
    NEXT_TELEMETRY_DISABLED: '1',
  }
  const lines = () => statsd.received.flatMap((datagram) => String(datagram).split('\n'))
  return {
    options: { cwd, env },
    run: (program, ...parameters) => promisify(execFile)(program, parameters, { cwd, env, timeout: 600_000 }),
    /** Expects the messages `0` to `count - 1`, and a count for each. */
    async expect(count) {
      await until('all calls', () => server.messages().length >= count && lines().length >= count)
      assert.deepEqual(server.messages().map(({ payload }) => Number(payload)), [...Array(count).keys()])
      assert.deepEqual(lines(), Array(count).fill('calls:1|c'))
    },
  }
}

const CALL = `const call = (n) => { metlog.send(['a'], String(n)); metlog.incr('calls') }`
const HEAD = `const metlog = require('metlog')\n${CALL}`

test('copies of the package share the client, the current span, the switch and their classes', async (t) => {
  const app = await application(t, {
    'app.js': `${HEAD}
      const assert = require('node:assert/strict')
      const listeners = process.listenerCount('exit')
      const copy = require('metlog-copy')
      copy.init({ sampling: 0 })
      call(0)
      copy.trace('outer', (span) => assert.equal(metlog.currentContext(), span.context))
      assert.throws(() => metlog.init({ nonsense: 1 }), copy.ConfigError)
      metlog.init({ statsd: false })
      assert.equal(new copy.Client({ destinations: [], statsdDestination: new metlog.Captured() }).incr('a'), 'off')
      assert.equal(process.listenerCount('exit'), listeners)`,
  })
  await app.run('node', 'app.js')
  await app.expect(1)
})

for (const [format, bundle] of [['esm', 'bundle.mjs'], ['cjs', 'bundle.cjs']]) {
  test(`an esbuild bundle in the format ${format}`, WITH_BUNDLERS, async (t) => {
    const subpaths = ['http', 'pino', 'propagation', 'winston']
    const app = await application(t, {
      'app.mjs': `import * as metlog from 'metlog'
        ${subpaths.map((name) => `export * as ${name} from 'metlog/${name}'`).join('\n')}
        ${CALL}
        metlog.init()
        metlog.span('unsent').run(() => call(process.argv[2]))`,
      'old_node.cjs': 'delete process.getBuiltinModule',
    })
    const flags = ['--bundle', '--minify', '--platform=node', `--format=${format}`, `--outfile=${bundle}`]
    await app.run(path.join(BUNDLERS, '.bin/esbuild'), 'app.mjs', ...flags)
    fs.rmSync(path.join(app.options.cwd, 'node_modules'), { recursive: true })
    await app.run('node', bundle, '0')
    await app.run('node', '--require=./old_node.cjs', bundle, '1')
    await app.expect(2)
  })
}

test('Next.js, set up as in the README', WITH_BUNDLERS, async (t) => {
  const parent = path.dirname(BUNDLERS)
  const files = {
    'package.json': '{}',
    'next.config.js': `module.exports = { turbopack: { root: ${JSON.stringify(parent)} } }`,
    'instrumentation.js': /\/\/ instrumentation\.js\n[^`]+/.exec(fs.readFileSync(path.join(ROOT, 'README.md')))[0],
    'app/call/route.js': `import metlog from 'metlog'
      ${CALL}
      export async function POST(request) {
        call(await request.text())
        return new Response()
      }`,
  }
  const app = await application(t, files, { parent })
  const next = path.join(BUNDLERS, '.bin/next')
  const { stdout, stderr } = await app.run(next, 'build')
  assert.doesNotMatch(stdout + stderr, /metlog\/lib/, 'a warning about the package')
  const port = await freePort()
  const server = spawn(next, ['start', '--hostname=127.0.0.1', `--port=${port}`], { ...app.options, stdio: 'ignore' })
  t.after(() => server.kill('SIGKILL'))
  const url = `http://127.0.0.1:${port}/call`
  await until('Next.js listens', () => fetch(url).catch(() => false))
  for (let n = 0; n < 20; n += 1) assert.ok((await fetch(url, { method: 'POST', body: String(n) })).ok)
  await app.expect(20)
})

// The last is a short form of the first, which only a lookup understands.
for (const host of ['127.0.0.1', 'localhost', '127.1']) {
  for (const [how, count, answer] of [
    ['by a message', 333, 'parentPort.postMessage(1)'],
    ['in shared memory', 20, 'Atomics.store(workerData, 0, 1); Atomics.notify(workerData, 0)'],
  ]) {
    test(`a worker that answers ${how} and is terminated, to ${host}`, async (t) => {
      const inheritsAddress = host === '127.1' && how === 'in shared memory'
      const files = {
        'parent.js': `${HEAD}
          const { pipe } = metlog.init()
          const start = () => (pipe.all().every((it) => it.isConnected) ? require('./app.js') : setTimeout(start, 1))
          start()`,
        'app.js': `const workerData = new Int32Array(new SharedArrayBuffer(8))
          const { value: notified } = Atomics.waitAsync(workerData, 0, 0)
          const worker = new (require('node:worker_threads').Worker)('./worker.js', { workerData })
          worker.on('message', () => worker.terminate())
          notified.then(() => worker.terminate())`,
        'worker.js': `${HEAD}
          const { parentPort, workerData } = require('node:worker_threads')
          const { wait } = Atomics
          Atomics.wait = () => process.abort() // Neither init nor a call may block.
          metlog.init()
          for (let n = 0; n < ${count}; n += 1) call(n)
          Atomics.wait = wait
          require('node:assert').ok(metlog.stats().datagrams < 100, 'a busy worker batches')
          ${answer}
          Atomics.wait(workerData, 1, 0)`,
      }
      const app = await application(t, files, { host })
      await app.run('node', inheritsAddress ? 'parent.js' : 'app.js')
      await app.expect(count)
    })
  }

  test(`a synchronous job that sends more than the queue holds, to ${host}`, async (t) => {
    const job = `${HEAD}
      const { pipe } = metlog.init({ queueBytes: 8_192 })
      for (let n = 0; n < 200; n += 1) call(n)
      // The job works for as long as the lookup takes.
      const never = new Int32Array(new SharedArrayBuffer(4))
      const isOpen = (outlet) => outlet.hasRoom && outlet.isConnected
      for (let ms = 0; ms < 30_000 && !pipe.all().every(isOpen); ms += 1) Atomics.wait(never, 0, 0, 1)
      for (let n = 200; n < 3_000; n += 1) call(n)`
    const app = await application(t, { 'app.js': job }, { host })
    await app.run('node', 'app.js')
    await app.expect(3_000)
  })
}

test('process.exit waits for the first lookup', async (t) => {
  const files = { 'app.js': `${HEAD}\nmetlog.init(); call(0); process.exit()` }
  const app = await application(t, files, { host: 'localhost' })
  await app.run('node', 'app.js')
  await app.expect(1)
})

test('the host gets a new address', WITH_NAMESPACE, async (t) => {
  const app = await application(t, {
    'app.js': `${HEAD}
      const { execSync } = require('node:child_process')
      const sendFrom = (address) => {
        execSync('ip addr add ' + address + ' dev lo')
        execSync('ip route replace table local local 127.0.0.9 dev lo src ' + address)
      }
      execSync('ip link set lo up')
      sendFrom('192.0.2.1')
      const sources = new Set()
      for (const port of [5565, 8125]) {
        require('node:dgram').createSocket('udp4').bind(port, '127.0.0.9').on('message', (_, { address }) => {
          if (address === '192.0.2.2' && sources.add(port).size === 2) process.exit()
        })
      }
      process.env = { PATH: process.env.PATH, METLOG_HOST: '127.0.0.9' }
      metlog.init()
      execSync('ip addr del 192.0.2.1/32 dev lo')
      sendFrom('192.0.2.2')
      setInterval(call, 20)
      setTimeout(() => process.exit(1), 30_000)`,
  })
  await app.run('unshare', '-rn', 'node', 'app.js')
})

// Each program moves its own name, in a hosts file that only it sees. It ends once both ports of the new address have a datagram.
const MOVING = `${HEAD}
  const { execSync } = require('node:child_process')
  const fs = require('node:fs')
  const point = (address) => fs.writeFileSync('hosts', address + ' listener.test\\n')
  point('127.0.0.2')
  execSync('ip link set lo up && mount --bind hosts /etc/hosts')
  process.env = { METLOG_HOST: 'listener.test' }
  const { pipe } = metlog.init()
  const hasMoved = () => pipe.all().every((outlet) => outlet.address === '127.0.0.3')
  const ports = new Set()
  for (const port of [5565, 8125]) {
    require('node:dgram').createSocket('udp4').bind(port, '127.0.0.3').on('message', () => {
      if (ports.add(port).size === 2) process.exit()
    })
  }
  setTimeout(() => process.exit(1), 40_000)
  call(0)
  metlog.flush(30_000).then(() => { point('127.0.0.3'); work() })`

test('a listener moves', { ...WITH_NAMESPACE, concurrency: true }, async (both) => {
  const follows = async (t, work) => {
    const app = await application(t, { 'app.js': `${MOVING}\nfunction work() { ${work} }` })
    await app.run('unshare', '-rnm', 'node', 'app.js')
  }
  await Promise.all([
    both.test('while nothing is sent', (t) => follows(t, 'if (hasMoved()) call(1); else setTimeout(work, 50)')),
    both.test('during a synchronous job', (t) => follows(t, `const never = new Int32Array(new SharedArrayBuffer(4))
      for (let turn = 0; !hasMoved(); turn += 1) {
        if (turn === 800) process.exit(1)
        for (let n = 0; n < 200; n += 1) call(n)
        Atomics.wait(never, 0, 0, 50)
      }
      call(1)`)),
  ])
})

test('the first span loads tracing', async (t) => {
  const app = await application(t, {
    'app.mjs': `import assert from 'node:assert/strict'
      import { createRequire } from 'node:module'
      import metlog, { Span } from 'metlog'
      ${CALL}
      const { cache } = createRequire(import.meta.url)
      const loaded = () => Object.keys(cache).filter((name) => /(spans|propagation)[.]js$/.test(name)).length
      metlog.init({ sampling: 0 })
      call(0)
      assert.deepEqual([metlog.currentContext(), metlog.traceFields(), loaded()], [undefined, {}, 0])
      process.on('exit', () => {
        const span = metlog.span('late')
        assert.equal(loaded(), 2)
        assert.ok(span instanceof Span && span.constructor === Span && Span.prototype.end === span.end)
        class Own extends Span {}
        assert.ok(new Own(metlog.client, 'own', { parent: span }) instanceof Own && !({} instanceof Span))
        assert.equal(new Span(metlog.client, 'child', { parent: span }).context.traceId, span.context.traceId)
      })`,
  })
  await app.run('node', 'app.mjs')
  await app.expect(1)
})

test('a span that cannot load tracing runs its function, and a later span loads it', async (t) => {
  const app = await application(t, {
    'app.js': `${HEAD}
      const assert = require('node:assert/strict')
      const fs = require('node:fs')
      metlog.init({ sampling: 0 })
      console.error('Standard error is open.')
      const files = []
      assert.throws(() => { for (;;) files.push(fs.openSync('/dev/null')) }, { code: 'EMFILE' })
      const work = (span) => span.set('a', 1).event('b').link(span.context).status('ok').run(() => 7)
      assert.equal(metlog.trace('early', work), 7)
      assert.throws(() => metlog.trace('failing', () => { throw new RangeError() }), RangeError)
      const parent = metlog.span('parent')
      for (const file of files) fs.closeSync(file)
      assert.match(metlog.trace('late', { parent }, metlog.traceFields).trace_id, /[1-9a-f]/)
      call(0)`,
  })
  const { stderr } = await app.run('sh', '-c', 'ulimit -n 64 && exec node app.js')
  assert.equal(stderr.match(/spans are not recorded/g).length, 1)
  await app.expect(1)
})

test('the lookups of a synchronous job share one thread, which ends afterwards', async (t) => {
  const app = await application(t, {
    'app.js': `const assert = require('node:assert/strict')
      const threads = require('node:worker_threads')
      const workers = []
      threads.Worker = new Proxy(threads.Worker, { construct: (Worker, given) => (workers[workers.length] = new Worker(...given)) })
      const { ThreadLookup } = require('./node_modules/metlog/lib/thread_lookup.js')
      const lookups = [1, 2, 3].map((n) => new ThreadLookup('127.' + n)).reverse()
      assert.deepEqual(lookups.map((one) => one.result(30_000)[0].address), ['127.0.0.3', '127.0.0.2', '127.0.0.1'])
      assert.equal(workers.length, 1)
      const timer = setTimeout(() => process.exit(1), 30_000)
      workers[0].on('exit', () => {
        assert.equal(new ThreadLookup('127.4').result(30_000)[0].address, '127.0.0.4')
        clearTimeout(timer)
      })`,
  })
  await app.run('node', 'app.js')
})

test('a host without IPv4 sends to the IPv6 address of a name, even just before it exits', WITH_NAMESPACE, async (t) => {
  const app = await application(t, {
    hosts: '127.0.0.1 listener.test\n::1 listener.test\n',
    'job.js': `${HEAD}\nmetlog.init({ destinations: 'listener.test:5565', exitTimeoutMs: 30_000 }); call(0); process.exit()`,
    'app.js': `const { execFile, execSync } = require('node:child_process')
      execSync('ip link set lo up && ip addr del 127.0.0.1/8 dev lo && mount --bind hosts /etc/hosts')
      const sockets = [5565, 8125].map((port) => require('node:dgram').createSocket('udp6').bind(port, '::1'))
      const all = (event) => Promise.all(sockets.map((socket) => require('node:events').once(socket, event)))
      all('listening').then(() => execFile(process.execPath, ['job.js'], { env: {} }))
      all('message').then(() => process.exit())
      setTimeout(() => process.exit(1), 30_000)`,
  })
  await app.run('unshare', '-rnm', 'node', 'app.js')
})
