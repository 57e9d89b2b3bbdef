/** The same module for `import`. */
import './builtins_loader.mjs'
import propagation from './propagation.js'

export const { FORMATS, extract, inject, isValid } = propagation

export default { FORMATS, extract, inject, isValid }
