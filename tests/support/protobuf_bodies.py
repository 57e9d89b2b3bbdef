"""A hook for schemathesis, which has no serializer for protobuf: such bodies are sent as the bytes that it generates."""

import schemathesis

schemathesis.serializer.alias("application/x-protobuf", "application/octet-stream")
