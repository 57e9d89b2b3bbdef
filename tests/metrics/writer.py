"""One process of a service that uses OpenTelemetry's Python SDK: `writer.py URL`.

For each number on its standard input it counts and times that many requests, exports, and prints a line.
"""

import sys

from opentelemetry.exporter.otlp.proto.http.metric_exporter import OTLPMetricExporter
from opentelemetry.sdk.metrics import MeterProvider
from opentelemetry.sdk.metrics.export import PeriodicExportingMetricReader
from opentelemetry.sdk.metrics.view import ExponentialBucketHistogramAggregation, View
from opentelemetry.sdk.resources import Resource

reader = PeriodicExportingMetricReader(OTLPMetricExporter(sys.argv[1], timeout=60), export_interval_millis=float("inf"))
exponential = View(instrument_name="waited", aggregation=ExponentialBucketHistogramAggregation())
# Not `Resource.create`, which adds an instance id: the processes must have equal resources.
provider = MeterProvider([reader], Resource({"service.name": "shop"}), views=[exponential])
meter = provider.get_meter("shop", "1.0")
requests, took, waited = (
    meter.create_counter("requests"),
    meter.create_histogram("took"),
    meter.create_histogram("waited"),
)
is_first = True
for line in sys.stdin:
    for _ in range(int(line)):
        requests.add(1)
        took.record(0.02)
        # With only zeros, the SDK reports the scale 0; the scale then rises.
        waited.record(0 if is_first else 0.5)
    is_first = False
    provider.force_flush(60_000)
    print("exported", flush=True)
provider.shutdown()
