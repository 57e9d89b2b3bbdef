// Rules for JavaScript outside the client, which has its own. The packages are installed outside the repository.
import { createRequire } from "node:module";

const load = createRequire(`${process.env.METLOG_NODE_MODULES}/`);
const globals = load("globals");

export default [
  load("@eslint/js").configs.recommended,
  {
    languageOptions: { globals: { ...globals.node, ...globals.browser } },
    rules: { eqeqeq: ["error", "always", { null: "ignore" }], "no-var": "error", "prefer-const": "error" },
  },
];
