/** Gives `builtins.js` a loader in a bundle without `require`, on a Node that lacks `process.getBuiltinModule`. */
import Module from 'node:module'

if (process.getBuiltinModule === undefined) {
  // Bundlers would rewrite a plain call of `createRequire`.
  const load = Reflect.get(Module, 'createRequire')(process.execPath)
  Reflect.set(globalThis, Symbol.for('metlog.loadBuiltin'), load)
}
