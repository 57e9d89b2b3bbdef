// Sends one warning, or a backlog of them, with a real library: senders.mjs NODE_MODULES SENDER URL TOKEN
import { createRequire } from 'node:module'

const [modules, sender, host, token] = process.argv.slice(2)
const require = createRequire(`${modules}/`)

function winstonLoki(json) {
  const winston = require('winston')
  const Loki = require('winston-loki')
  const onConnectionError = (error) => {
    console.error(error)
    process.exit(1)
  }
  const options = { host, json, labels: { app: 'cart' }, basicAuth: `any:${token}`, batching: false, onConnectionError }
  const transport = new Loki({ ...options, format: winston.format.json() })
  if (transport.batcher.options.json !== json) throw new Error('winston-loki cannot load Snappy')
  winston.createLogger({ transports: [transport] }).warn('très lent', { user: 'ann' })
}

const senders = {
  'pino-loki'() {
    const pino = require('pino')
    const options = { host, labels: { app: 'cart' }, basicAuth: { username: 'any', password: token }, batching: false }
    const transport = pino.transport({ target: require.resolve('pino-loki'), options })
    pino(transport).warn({ user: 'ann' }, 'très lent')
    // Its worker alone would not keep the process alive.
    process.stdin.resume()
  },
  'winston-loki-json': () => winstonLoki(true),
  'winston-loki-protobuf': () => winstonLoki(false),
  'winston-elasticsearch'() {
    const { ElasticsearchTransport } = require('winston-elasticsearch')
    const transport = new ElasticsearchTransport({ indexPrefix: 'shop', clientOpts: { node: `${host}/elasticsearch` } })
    transport.on('warning', (error) => {
      console.error(error)
      process.exit(1)
    })
    const logger = require('winston').createLogger({ transports: [transport] })
    const timestamp = '2025-03-04T05:06:07Z'
    for (let n = 0; n < 20_000; n++) {
      logger.warn(`line ${n}`, { timestamp })
      if (n === 10_000) logger.warn('too long'.repeat(1 << 20))
    }
  },
  async elasticsearch() {
    const { Client } = require('@elastic/elasticsearch')
    const client = new Client({ node: `${host}/elasticsearch`, auth: { bearer: token }, compression: true })
    await client.info()
    const { successful, failed } = await client.helpers.bulk({
      datasource: [{ message: 'très lent', log: { level: 'warn' }, user: 'ann' }, ['no object']],
      onDocument: () => ({ create: { _index: 'cart' } }),
      refreshOnCompletion: true,
    })
    if (successful !== 1 || failed !== 1) throw new Error(`${successful} succeeded, and ${failed} failed`)
  },
}
await senders[sender]()
