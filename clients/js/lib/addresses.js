/** Chooses between a name's IPv4 and IPv6 addresses, and makes the sockets for them. */
'use strict'

const { dgram, os } = require('./builtins.js')

/** @typedef {import('node:dns').LookupAddress} Address */

/** Any port will do to find a route. */
const DISCARD_PORT = 9

/** @param {number} family */
function udpSocket(family) {
  return dgram.createSocket({
    type: family === 6 ? 'udp6' : 'udp4',
    // The address is already numeric. Without this, Node resolves both the local and the remote one.
    lookup: (host, _options, callback) => callback(null, host, family),
  })
}

/**
 * A name's IPv4 addresses, on which listeners wait by default, or its IPv6 addresses if only those have a route.
 * @param {Address[]} found
 * @param {(address: Address) => boolean} [isRouted]
 */
function usable(found, isRouted = hasRoute) {
  const four = found.filter((one) => one.family === 4)
  const six = found.filter((one) => one.family !== 4)
  if (four.length === 0 || six.length === 0) return found
  return [four, six].find(([first]) => isRouted(first)) ?? [...four, ...six]
}

/**
 * Connecting a UDP socket sends nothing. Bun and Deno connect only in a later turn, so there an interface of that kind
 * stands for a route.
 * @param {Address} address
 */
function hasRoute({ address, family }) {
  let socket
  try {
    if ('Bun' in globalThis || 'Deno' in globalThis) {
      const isLoopback = address.startsWith('127.') || address === '::1'
      const own = Object.values(os.networkInterfaces()).flat()
      return own.some((one) => one?.family === `IPv${family}` && one.internal === isLoopback)
    }
    socket = udpSocket(family).on('error', () => {})
    socket.connect(DISCARD_PORT, address)
    return Boolean(socket.remoteAddress())
  } catch {
    return false
  } finally {
    socket?.close()
  }
}

module.exports = { udpSocket, usable }
