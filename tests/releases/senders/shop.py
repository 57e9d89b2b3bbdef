"""Sends one of everything. The other programs here send the same."""

import metlog

metlog.init()
with metlog.span("checkout", attributes={"items": 3}) as span:
    span.event("paid")
    metlog.message("café closed", type="login", severity="warning", fields={"user": 25})
metlog.send(("cart", "add"), "pear")
metlog.incr("orders")
metlog.timing("query", 12)
metlog.gauge("queue", 7)
metlog.set("users", "ann")
