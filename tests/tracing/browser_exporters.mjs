// A page that exports a span with each of OpenTelemetry's browser exporters, and posts the outcomes to its own server.
import { OTLPTraceExporter as JsonExporter } from "@opentelemetry/exporter-trace-otlp-http";
import { OTLPTraceExporter as ProtobufExporter } from "@opentelemetry/exporter-trace-otlp-proto";
import { ZipkinExporter } from "@opentelemetry/exporter-zipkin";
import { TracerProvider } from "@opentelemetry/sdk-trace";

async function report() {
  const { otlp, zipkin, label } = Object.fromEntries(new URLSearchParams(location.search));
  // The OTLP exporters retry what the browser blocks until they time out.
  const timeoutMillis = label === "allowed" ? 30_000 : 2_000;
  const exporters = {
    json: new JsonExporter({ url: `${otlp}/v1/traces`, timeoutMillis }),
    protobuf: new ProtobufExporter({ url: `${otlp}/v1/traces`, timeoutMillis, headers: { "x-team": "web" } }),
    zipkin: new ZipkinExporter({ url: `${zipkin}/api/v2/spans`, headers: { "x-team": "web" } }),
  };
  const outcomes = Object.entries(exporters).map(async ([name, exporter]) => {
    const span = new TracerProvider().getTracer("page").startSpan(`${label} ${name}`);
    span.end();
    const { code } = await new Promise((resolve) => exporter.export([span], resolve));
    return [name, code === 0];
  });
  const read = await fetch(`${zipkin}/api/v2/services`).then(() => true, () => false);
  return { ...Object.fromEntries(await Promise.all(outcomes)), read };
}

report()
  .catch((error) => ({ error: String(error) }))
  .then((outcome) => fetch(location.href, { method: "POST", body: JSON.stringify(outcome) }));
