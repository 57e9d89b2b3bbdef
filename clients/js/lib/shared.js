/**
 * Makes all copies of this package in a thread act as one.
 *
 * Next.js, for example, bundles one copy with the code that calls `init`, and others with the routes. Copies of
 * different versions stay apart, because their internals may not fit together.
 */
'use strict'

const { version } = require('../package.json')

/** @type {Record<string, any>} */
const modules = (/** @type {any} */ (globalThis)[Symbol.for(`metlog@${version}`)] ??= {})

/**
 * Returns the exports of the first copy of a module. A module needs this if it has state, or a class for `instanceof`.
 * @template T
 * @param {string} name
 * @param {T} own this copy's exports
 * @returns {T}
 */
function shared(name, own) {
  return (modules[name] ??= own)
}

module.exports = { shared }
