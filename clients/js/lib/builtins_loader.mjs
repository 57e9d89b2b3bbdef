/** Gives `builtins.js` a loader in a bundle without `require`, on a Node that lacks `process.getBuiltinModule`. */
import Module from 'node:module'

if (process.getBuiltinModule === undefined) {
  // Bundlers would rewrite a plain call of `createRequire`. Its path does not matter for the runtime's own modules.
  const load = Reflect.get(Module, 'createRequire')('/')
  Reflect.set(globalThis, Symbol.for('metlog.loadBuiltin'), load)
}
