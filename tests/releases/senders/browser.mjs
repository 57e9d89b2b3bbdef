// Posts what the client for browsers can send. The arguments are the client's directory and a listener's URL.
const [client, url] = process.argv.slice(2);
const metlog = await import(`${client}/lib/browser.mjs`);

metlog.init({ url, logger: "shop" });
metlog.message("café closed", { type: "login", severity: 4, fields: { user: 25 } });
metlog.send(["cart", "add"], "pear");
metlog.incr("orders");
metlog.timing("query", 12);
await metlog.flush();
await metlog.close();
