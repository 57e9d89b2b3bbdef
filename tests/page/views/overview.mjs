// The overview and the page of the pipeline: the state, the flow, what comes in.
import { check, drag, holdRefresh } from "../browser.mjs";

export default async function overview(browser, server) {
  const began = Date.now();
  const page = await browser.open("/?from=-5m");
  const paint = await page.evaluate(() => performance.getEntriesByName("first-contentful-paint")[0]?.startTime);
  console.log(`      first paint after ${Math.round(paint)} ms, everything after ${Date.now() - began} ms`);
  check((await page.locator(".state").textContent()).includes("nothing was lost"), "nothing was lost");
  const lasting = await page.locator("#incidents li:not(.over)").count();
  check(((await page.locator(".state .word").textContent()) === "Good") === (lasting === 0), "it is good only without an incident");
  await holdRefresh(page);
  await Promise.all([page.waitForEvent("load"), page.locator(".state").getByRole("link", { name: "Pipeline" }).click()]);
  for (const text of ["shop.web", "checkout", "messages", "metrics", "parquet"]) check((await page.locator("main").textContent()).includes(text), `${text} is there`);
  // The page must also fit with the long figures of a busy or lagging listener.
  await holdRefresh(page);
  await page.locator("table.bars td.n").evaluateAll((cells) => { for (const cell of cells) cell.textContent = "123,456,789,012"; });
  await browser.judge(page, "pipeline");
  check((await page.locator(".flow .stage .count").allTextContents()).every((count) => /\d/.test(count)), "every stage has a count");
  await holdRefresh(page);
  await page.locator(".loss", { hasText: "rejected" }).first().click();
  await page.waitForURL(/rejected/);
  check((await page.locator("main").textContent()).includes("{broken <script>"), "what was refused can be looked at");
  await browser.judge(page, "rejected");
  await page.goto(`${server.base}/?from=-5m`);
  const chart = page.locator("#messages-over-time figure");
  await chart.locator(".u-over").waitFor();
  check(await chart.locator("tbody tr").count() > 10, "the chart has its table");
  check(await page.evaluate(() => document.querySelector("figure").metlogPlot.data[1].some((value) => value > 0)), "the chart has points");
  await browser.judge(page, "overview");
  // Dragging must still work after a refresh has replaced the chart.
  const replaced = await page.locator("#messages-over-time figure").elementHandle();
  await server.until("the chart is refreshed", () => replaced.evaluate((figure) => !figure.isConnected));
  await holdRefresh(page);
  await drag(page, "#messages-over-time", 0.3, 0.8);
  await page.waitForURL(/from=20.*to=20/);
  const { from, to } = await page.evaluate(() => Object.fromEntries(new URL(location.href).searchParams));
  check(Math.abs((Date.parse(to) - Date.parse(from)) / 1000 - 150) < 15, `half of 5 minutes was dragged: ${from} to ${to}`);
  await page.goBack();
  check(page.url().endsWith("/?from=-5m&zone=utc"), "Back leads to the range before");

  // An old link to a card of the pipeline.
  await page.goto(`${server.base}/#ledger`, { waitUntil: "commit" });
  await page.locator("#ledger").waitFor();
  const before = await page.locator(".flow .stage .count").nth(1).textContent();
  await server.until("the page looks again by itself", async () => (await page.locator(".flow .stage .count").nth(1).textContent()) !== before);
}
