"""Sends requests over gRPC, with the client that OpenTelemetry's exporters use."""

import base64
import importlib
import json
import re

import grpc
from google.protobuf import json_format


def call(port, method, request):
    """The response to an encoded request; None if the server accepts nothing of it."""
    with grpc.insecure_channel(f"127.0.0.1:{port}", [("grpc.enable_http_proxy", 0)]) as channel:
        try:
            return channel.unary_unary(method)(request, timeout=60)
        except grpc.RpcError as error:
            if error.code() != grpc.StatusCode.INVALID_ARGUMENT:
                raise
            return None


def export(port, signal, request):
    """Sends a request that is written as OTLP's JSON. `signal` is `logs`, `metrics` or `trace`."""
    package = f"opentelemetry.proto.collector.{signal}.v1"
    messages = importlib.import_module(f"{package}.{signal}_service_pb2")

    def as_base64(match):
        return match[1] + base64.b64encode(bytes.fromhex(match[2])).decode()

    # IDs are hexadecimal in OTLP's JSON, but not in protobuf's.
    text = re.sub(r'("(?:traceId|spanId)": ")(\w+)', as_base64, json.dumps(request))
    encoded = json_format.Parse(text, getattr(messages, f"Export{signal.title()}ServiceRequest")()).SerializeToString()
    return call(port, f"/{package}.{signal.title()}Service/Export", encoded)
