/** A UDP socket in place of a listener. */
'use strict'

const dgram = require('node:dgram')
const { once } = require('node:events')
const { read } = require('./reader.js')

/** Collects datagrams until the test `t` ends. */
async function sink(t) {
  const socket = dgram.createSocket({ type: 'udp4', recvBufferSize: 1 << 20 })
  const received = []
  socket.on('message', (datagram) => received.push(datagram))
  socket.bind(0, '127.0.0.1')
  await once(socket, 'listening')
  t.after(() => socket.close())
  const { port } = socket.address()
  return { address: `127.0.0.1:${port}`, port, received, messages: () => received.flatMap((one) => read(one).messages) }
}

module.exports = { sink }
