// Compiled by the tests, not run: the types of default imports in an ES module.
import metlog, { type Outcome } from 'metlog'
import page from 'metlog/browser'
import http from 'metlog/http'
import propagation from 'metlog/propagation'

interface Received {
  traceparent: string
}
declare const headers: Received

export const outcome: Outcome = metlog.send(['a'], 'text')
export const flushed: Promise<boolean> = metlog.flush(5_000)
metlog.span('request', { parent: propagation.extract(headers) })
http.express({ client: metlog.client })
page.init({ logger: 'web' })
// @ts-expect-error: the default export is typed
metlog.unknown()
// @ts-expect-error: and so is the browser's
page.gauge('a', 1)
