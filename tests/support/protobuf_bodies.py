"""A hook for schemathesis, which has no serializer for protobuf: it sends such bodies as plain bytes."""

import schemathesis

schemathesis.serializer.alias("application/x-protobuf", "application/octet-stream")
