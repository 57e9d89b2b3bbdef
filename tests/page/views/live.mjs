// Live: rows arrive, pause, batches and gaps, the filter, reconnecting.
import { HOSTILE } from "../server.mjs";
import { check } from "../browser.mjs";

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
  const burst = (count) => server.send(...Array.from({ length: count }, (_, n) => ({ type: "burst", payload: "step", fields: { n } })));
  await burst(60);
  await rows.nth(59).waitFor();
  const numbers = await page.locator("#live td.value").allTextContents();
  check(numbers.sort((a, b) => a - b).join() === [...Array(60).keys()].join(), `every line is shown: ${numbers}`);
  check((await page.locator("tr.missed").count()) === 0, "no gap is marked");

  // More than the server sends: the gap is marked.
  await server.until("it says how many are not shown", async () => {
    await burst(1500);
    const gap = page.locator("tr.missed", { hasText: /^[\d,]+ of the logs arrived too fast/ }).first();
    return gap.waitFor({ timeout: 10_000 }).then(() => true, () => false);
  });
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
  check((await page.locator(".pause").textContent()) === "Go on", "an open row stays where it is");
  await browser.judge(page, "live-hostile");

  // Nobody looks: it stops; somebody looks again: it goes on, and says what was missed.
  await page.goto(`${server.base}/live`);
  await rows.first().waitFor();
  const hide = (hidden) => page.evaluate((hidden) => {
    Object.defineProperty(document, "hidden", { value: hidden, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
  }, hidden);
  await hide(true);
  await page.locator(".connection", { hasText: "Paused" }).waitFor();
  await hide(false);
  await page.locator("tr.missed", { hasText: "while the tab was hidden" }).waitFor();

  // The connection breaks: it is taken up again.
  await page.route("**/api/tail*", (route) => route.abort());
  await hide(true);
  await hide(false);
  await page.locator(".connection", { hasText: "Reconnecting" }).waitFor();
  await page.unroute("**/api/tail*");
  await page.locator(".connection.on").waitFor();
}
