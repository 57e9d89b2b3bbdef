// Like writer.py, with OpenTelemetry's JavaScript SDK and its JSON exporter: `node writer.mjs NODE_MODULES URL`.
import { createRequire } from "node:module";
import path from "node:path";
import process from "node:process";
import { createInterface } from "node:readline";
import { setImmediate } from "node:timers/promises";

const [modules, url] = process.argv.slice(2);
const require = createRequire(path.join(path.resolve(modules), "here.js"));
const { AggregationType, MeterProvider, PeriodicExportingMetricReader } = require("@opentelemetry/sdk-metrics");
const { OTLPMetricExporter } = require("@opentelemetry/exporter-metrics-otlp-http");

const exporter = new OTLPMetricExporter({ url, timeoutMillis: 60_000 });
const provider = new MeterProvider({
  readers: [new PeriodicExportingMetricReader({ exporter, exportIntervalMillis: 3_600_000, exportTimeoutMillis: 60_000 })],
  views: [{ instrumentName: "waited", aggregation: { type: AggregationType.EXPONENTIAL_HISTOGRAM } }],
});
const meter = provider.getMeter("shop", "1.0");
const requests = meter.createCounter("requests");
const [took, waited] = ["took", "waited"].map((name) => meter.createHistogram(name));
// Values that the exporter writes as half a surrogate pair and as an `intValue` beyond 64 bits.
const attributes = { comment: "great😀".slice(0, 6), limit: 2 ** 63 };
let isFirst = true;
for await (const line of createInterface({ input: process.stdin })) {
  for (let nth = 0; nth < Number(line); nth++) {
    requests.add(1, attributes);
    took.record(0.02);
    waited.record(isFirst ? 0 : 0.5);
  }
  isFirst = false;
  // The SDK's clock counts milliseconds, and a first point that ends as it starts is a baseline.
  for (const recorded = Date.now(); Date.now() <= recorded; ) await setImmediate();
  await provider.forceFlush();
  process.stdout.write("exported\n");
}
await provider.shutdown();
