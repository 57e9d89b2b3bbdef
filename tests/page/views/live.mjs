// Live: rows arrive, pause and are filtered, and the list equals the stored rows whatever happens to the tab, the network or the server.
import assert from "node:assert/strict";
import { connect, createServer } from "node:net";
import { HOSTILE, Server } from "../server.mjs";
import { check } from "../browser.mjs";

const KEPT = 1000;

/** The way from the browser to a server, which keeps its address when the server restarts, and can be cut. */
async function network(server) {
  const sockets = new Set();
  let isCut = false;
  const relay = createServer((near) => {
    if (isCut) return near.destroy();
    const far = connect(Number(new URL(server.base).port), "127.0.0.1");
    for (const [from, to] of [[near, far], [far, near]]) {
      sockets.add(from.on("error", () => to.destroy()).on("close", () => to.end()));
      from.pipe(to);
    }
  }).unref();
  await new Promise((listening) => { relay.listen(0, "127.0.0.1", listening); });
  return {
    base: `http://127.0.0.1:${relay.address().port}`,
    cut() {
      isCut = true;
      for (const socket of sockets) socket.destroy();
    },
    mend() { isCut = false; },
  };
}

const hide = (page, hidden) => page.evaluate((hidden) => {
  Object.defineProperty(document, "hidden", { value: hidden, configurable: true });
  document.dispatchEvent(new Event("visibilitychange"));
}, hidden);

async function followsTheStoredRows(browser, server) {
  const way = await network(server);
  const stored = async () => {
    const rows = await server.sql("select payload from messages where fields['http.status_code'] = '503' order by received_at desc, timestamp desc");
    return rows.map(({ payload }) => payload);
  };
  let sent = 0;
  /** Sends lines that share a second of long ago, as an old file has them, and one that the filter refuses. */
  const send = async (count, text = (n) => `line ${n}`) => {
    const record = (body, status) => ({ timeUnixNano: "1700000000000000000", body: { stringValue: body }, attributes: [{ key: "http.status_code", value: { intValue: status } }] });
    const logRecords = [...Array.from({ length: count }, (_, n) => record(text(sent + n), 503)), record(`fine ${sent}`, 200)];
    const resource = { attributes: [{ key: "service.name", value: { stringValue: "new" } }] };
    const body = JSON.stringify({ resourceLogs: [{ resource, scopeLogs: [{ logRecords }] }] });
    check((await fetch(`${server.otlp}/v1/logs`, { method: "POST", headers: { "content-type": "application/json" }, body })).ok, "the logs are accepted");
    sent += count;
  };

  const page = await browser.open(`/live?typed=messages&filter=${encodeURIComponent("service:new status:5xx")}`, { base: way.base });
  const shown = (part = "#live") => page.locator(`${part} td.payload`).allTextContents();
  const agrees = async (what) => {
    const all = await stored();
    assert.equal(all.length, sent, what);
    await server.until(`the list equals the stored rows ${what}`, async () => String(await shown()) === String(all.slice(0, KEPT)));
    assert.equal(await page.locator("tr.missed").count(), sent > KEPT ? 1 : 0, what);
    await page.locator(".problem .banner").waitFor({ state: "detached" });
  };
  await page.locator(".connection.on").waitFor();
  await send(10, () => "the same");
  await agrees("of a new service");

  await hide(page, true);
  await page.locator(".connection", { hasText: "Paused" }).waitFor();
  await send(20);
  await hide(page, false);
  await agrees("after a hidden tab");

  way.cut();
  await page.locator(".connection", { hasText: "Reconnecting" }).waitFor();
  await send(20);
  way.mend();
  await agrees("after a cut network");

  // These lines reach the page only from the files of the server that has stopped.
  await hide(page, true);
  await send(20);
  await server.restart(() => hide(page, false));
  await send(20);
  await agrees("after a restart");

  await page.locator("#live .choice summary").click();
  await Promise.all([page.waitForEvent("load"), page.getByRole("link", { name: "+ logger" }).click()]);
  await agrees("with a new column");

  // A gap that cannot be filled is named, until it can be.
  await page.route("**/live/stored*", (route) => route.fulfill({ status: 503, body: "the store is away" }));
  await send(1500);
  await page.locator(".problem", { hasText: "Some logs may be missing here: the store is away" }).waitFor();
  await page.unroute("**/live/stored*");
  await agrees("after a burst");

  await page.locator("#live td.payload").first().click();
  await page.locator("tr.opened .fields").waitFor();
  const held = await shown();
  await send(1500);
  await page.locator(".waiting", { hasText: "1,000 or more waiting" }).waitFor();
  assert.deepEqual(await shown(), held, "an open row stays where it is");
  await page.getByRole("button", { name: "Go on" }).click();
  await agrees("after a pause");
  assert.equal(await page.locator("tr.opened").count(), 0, "the details leave with their row");

  await page.locator("tr.missed", { hasText: /arrived from \d{4}-.* to \d{4}-/ }).waitFor();
  await Promise.all([page.waitForEvent("load"), page.locator("tr.missed a").click()]);
  assert.deepEqual(await shown("#rows"), (await stored()).slice(KEPT, KEPT + 100), "the rest goes on where the list ends");
  assert.match(await page.locator("#over-time").innerText(), new RegExp(`${(sent - KEPT).toLocaleString("en")} messages`));
  await page.close();
  way.cut();
}

export default async function live(browser, server) {
  const page = await browser.open("/live");
  const rows = page.locator("#live tbody tr");
  await rows.first().waitFor();
  const first = await rows.first().textContent();
  await server.until("it moves", async () => (await rows.first().textContent()) !== first);
  await page.locator(".counts", { hasText: "matching per second" }).waitFor();
  check((await page.locator(".connection").textContent()) === "Connected", "it says that it is connected");

  // Paused: what comes is counted, and what is seen stays.
  await page.locator(".pause").click();
  const held = await rows.first().textContent();
  await page.locator(".waiting", { hasText: "waiting" }).waitFor();
  check((await rows.first().textContent()) === held, "what is seen stays");
  await browser.judge(page, "live");
  await page.locator(".pause").click();
  await server.until("it goes on", async () => (await rows.first().textContent()) !== held);

  // It is a switch on Logs, which keeps the search and the columns. A batch arrives whole.
  await page.goto(`${server.base}/messages?filter=type%3Dburst&columns=fields.n,payload`);
  await page.getByRole("link", { name: "Live", exact: true }).click();
  await page.locator(".connection.on").waitFor();
  await server.send(...Array.from({ length: 60 }, (_, n) => ({ type: "burst", payload: "step", fields: { n } })));
  await rows.nth(59).waitFor();
  const numbers = await page.locator("#live td.value").allTextContents();
  check(numbers.sort((a, b) => a - b).join() === [...Array(60).keys()].join(), `every line is shown: ${numbers}`);
  await page.getByRole("link", { name: "Live", exact: true }).click();
  await page.locator("#rows th", { hasText: /^n$/ }).waitFor();

  // The server filters; hostile messages stay text.
  await page.goto(`${server.base}/live?filter=${encodeURIComponent("logger~hacked or logger~\u202e")}`);
  await page.locator(".connection.on").waitFor();
  await server.send(...Object.values(HOSTILE).map((text) => ({ type: text, logger: text, payload: text, tokens: [text], fields: { [text]: text } })));
  await page.locator("#live td.payload", { hasText: "onmouseover" }).waitFor();
  check((await rows.allTextContents()).every((text) => /hacked|evil/.test(text)), "nothing else is shown");
  await page.locator("#live button.open").first().click();
  await page.locator("tr.opened .fields").first().waitFor();
  check((await page.locator(".pause").textContent()) === "Go on", "an open row pauses the list");
  await browser.judge(page, "live-hostile");
  await page.close();

  const own = await Server.startWith(server.binary, [], "");
  try {
    await followsTheStoredRows(browser, own);
  } finally {
    await own.stop();
  }
}
