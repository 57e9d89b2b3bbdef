/** The same module for `import`. */
import './builtins_loader.mjs'
import winston from './winston.js'

export const { MetlogTransport } = winston

export default winston
