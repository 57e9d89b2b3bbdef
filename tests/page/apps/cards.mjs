// An Express application whose notes from 100 on fail: `cards.mjs PORT`. The environment says where it sends to.
import { createRequire } from "node:module";

const require = createRequire(import.meta.url);
const metlog = require("../../../clients/js/lib/index.js");
const http = require("../../../clients/js/lib/http.js");
const target = require.resolve("../../../clients/js/lib/pino.js");

metlog.init({ logger: "cards" });
const log = require("pino")({ name: "db", mixin: metlog.traceFields, transport: { target, options: { logger: "cards" } } });
const app = require("express")();
app.use(http.express());
app.get("/notes/:n", (request, response) => {
  if (Number(request.params.n) >= 100) {
    log.warn("connection pool exhausted, waiting");
    throw new RangeError("Database Timeout after 30s");
  }
  response.send("a note");
});
app.use((error, _request, _response, next) => {
  log.error(error);
  next(error);
});
app.listen(Number(process.argv[2]), "127.0.0.1");
