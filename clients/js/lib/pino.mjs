/** The same module for `import`. */
import './builtins_loader.mjs'
import transport from './pino.js'

export default transport
