// Compiled by the tests, not run: the types that users see.
import * as metlog from 'metlog'
import * as page from 'metlog/browser'
import { express } from 'metlog/http'
import { MetlogTransport } from 'metlog/winston'
import * as winston from 'winston'

const client: metlog.Client = metlog.init({ logger: 'sync', filters: { severityMax: 4 } })
const outcome: metlog.Outcome = metlog.send(['a', 'b'], 'text')
metlog.message('x', { type: 'login', fields: { a: 1 }, timestamp: new Date() })
const result: number = metlog.time('work', () => 7)
const promise: Promise<string> = metlog.time('work', async () => 'x')
metlog.message('x', { severity: 'warning' })
metlog.incr('logins', 1, { tags: { region: 'eu' }, rate: 0.5 })
winston.createLogger({ transports: [new MetlogTransport({ client, format: winston.format.json() })] })
client.timer('x').stop()
express({ client })
page.init({ url: 'https://metlog.example.org', logger: 'web' }).incr('clicks')
// @ts-expect-error: the logger is part of the address
page.init({ url: '' })
// @ts-expect-error: a severity is 0 to 7
metlog.init({ severity: 9 })

interface Order {
  id: number
}
declare const order: Order
metlog.message('x', { fields: order })
metlog.message('x', { fields: new Map([['id', 7]]) })
metlog.span('x', { attributes: order }).set(order).event('paid', order)
page.message('x', { fields: order })
// @ts-expect-error: fields have keys
metlog.message('x', { fields: 'id' })

metlog.init({ fields: { env: 'prod' } }).send(['purchase'], '', order)
const scoped: Promise<number> = metlog.scope(order, async () => (metlog.bind({ user: 25 }), 7))
const user: Promise<string> = metlog.capture(() => scoped).then((sent) => sent.messages()[0].fields.user)
export { outcome, promise, result, user }
