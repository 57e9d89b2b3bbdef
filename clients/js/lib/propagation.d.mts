import * as propagation from './propagation.js'

export * from './propagation.js'
export default propagation
