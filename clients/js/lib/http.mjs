/** The same module for `import`. */
import './builtins_loader.mjs'
import http from './http.js'

export const { express, fastify, hono, koa } = http

export default http
