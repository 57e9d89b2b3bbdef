import * as metlog from './index.js'

export * from './index.js'
export default metlog
