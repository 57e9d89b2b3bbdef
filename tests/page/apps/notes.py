"""A Flask application whose notes from 100 on fail: `notes.py PORT metlog|otel [LOG_FILE]`.

The environment says where it sends to, and which version it is. Version 1.5.0 is slow, and leaks connections.
"""

import logging
import os
import sys
import time

import flask

app = flask.Flask("app")
connections = list(range(10))


@app.get("/notes/<int:n>")
def note(n):
    if os.environ.get("METLOG_SERVICE_VERSION") == "1.5.0":
        time.sleep(0.5)
        if not connections:
            raise ConnectionError("no free connection")
        connections.pop()
    if n >= 100:
        logging.getLogger(__name__).warning("connection pool exhausted, waiting")
        raise RuntimeError("Database Timeout after 30s")
    return "a note"


def with_metlog():
    import metlog.handler
    import metlog.wsgi

    metlog.init(logger="notes")
    app.wsgi_app = metlog.wsgi.Middleware(app.wsgi_app)
    logging.getLogger().addHandler(metlog.handler.Handler())


def with_opentelemetry():
    from opentelemetry.exporter.otlp.proto.http import log_exporter, metric_exporter, trace_exporter
    from opentelemetry.instrumentation.flask import FlaskInstrumentor
    from opentelemetry.instrumentation.logging.handler import LoggingHandler
    from opentelemetry.sdk import logs, metrics, trace
    from opentelemetry.sdk.logs.export import BatchLogRecordProcessor
    from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader
    from opentelemetry.sdk.trace.export import BatchSpanProcessor

    tracers, loggers = trace.TracerProvider(), logs.LoggerProvider()
    tracers.add_span_processor(BatchSpanProcessor(trace_exporter.OTLPSpanExporter()))
    loggers.add_log_record_processor(BatchLogRecordProcessor(log_exporter.OTLPLogExporter()))
    meters = metrics.MeterProvider([PeriodicExportingMetricReader(metric_exporter.OTLPMetricExporter())])
    FlaskInstrumentor().instrument_app(app, tracer_provider=tracers, meter_provider=meters)
    logging.getLogger().addHandler(LoggingHandler(logger_provider=loggers))


port, way, *files = sys.argv[1:]
{"metlog": with_metlog, "otel": with_opentelemetry}[way]()
for file in files:
    handler = logging.FileHandler(file)
    handler.setFormatter(logging.Formatter("%(asctime)s %(levelname)s %(name)s %(message)s"))
    logging.getLogger().addHandler(handler)
app.run("127.0.0.1", int(port))
