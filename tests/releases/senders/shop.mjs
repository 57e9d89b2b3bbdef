// Sends one of everything, like shop.py, with the client in the directory that the argument names.
const { default: metlog } = await import(`${process.argv[2]}/lib/index.mjs`);

metlog.init();
metlog.trace("checkout", { attributes: { items: 3 } }, (span) => {
  span.event("paid");
  metlog.message("café closed", { type: "login", severity: "warning", fields: { user: 25 } });
});
metlog.send(["cart", "add"], "pear");
metlog.incr("orders");
metlog.timing("query", 12);
metlog.gauge("queue", 7);
metlog.set("users", "ann");
await metlog.close();
