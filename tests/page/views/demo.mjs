// The demo as a newcomer meets it: from its alert to the exception and the trace, its dashboard and its services.
import { check, clickChart } from "../browser.mjs";
import { Server } from "../server.mjs";

/** The history ends twelve minutes after the rollback. Its last minute has the same causes at any second. */
async function sweepLastMinute(server) {
  const [{ at }] = await server.sql("select to_unixtime(max(timestamp)) as at from messages where type = 'release'");
  for (const second of [0, 1, 30, 59]) {
    const { incidents } = await (await fetch(`${server.base}/api/incidents?to=${at + 11 * 60 + second}`)).json();
    const found = incidents.map(({ cause, state }) => `${cause} ${state}`).join(", ");
    check(found === "Redis slow, shop.payments recovered", `the incidents at second ${second}: ${found}`);
  }
  const details = await (await fetch(`${server.base}/incidents?cause=shop.payments&to=${at + 11 * 60}`)).text();
  const timeline = />deploy of shop\.payments .*"fill bad".*>rollback to shop\.payments /s;
  check(timeline.test(details), "the timeline has the failures between the deploy and the rollback");
}

export default async function demo(browser, shared) {
  const server = await Server.startDemo(shared.binary);
  try {
    const { base } = server;
    await server.until("the demo's alert fires", async () => (await (await fetch(base)).text()).includes("Payment errors"));
    const page = await browser.open("/", { base });
    const first = (card) => page.locator(`${card} tbody tr`).first().innerText();
    const [lasting, over] = await page.locator("#incidents li p").allInnerTexts();
    check(/^Since \S+, calls to Redis are slow\. \d+ % of \d+ calls .* shop\.accounts .*slow because of it\.$/.test(lasting), `the cause is named: ${lasting}`);
    check(/^From .* shop\.payments failed and was slow, after the deploy of shop\.payments 2\.14\.0, with the new exception PoolTimeout.*rollback/.test(over), `so is that of the earlier incident: ${over}`);
    check(/^Redis cache slow since/.test(await first("#dependencies")), `the worst dependency: ${await first("#dependencies")}`);
    check(/PoolTimeout.*shop\.payments/s.test(await first("#new-exceptions")), "its exception is new");
    check(/shop\.payments.*2\.14\.0 → 2\.13\.6 rollback/s.test(await first("#recent-deploys")), "its release was rolled back");
    await browser.judge(page, "demo-overview");
    const [{ at }] = await server.sql("select to_unixtime(date_trunc('minute', timestamp)) as at from messages where severity = 3 group by 1 order by count(*) desc limit 1");
    await clickChart(page, "#messages-over-time", at + 30, "error");
    await page.locator("#rows tr", { hasText: "PoolTimeout: no free database connection" }).first().locator("a.row").click();
    await page.locator("#context tr.this").waitFor();
    check((await page.locator("#context").textContent()).includes("connection pool exhausted"), "the context has the cause");
    await browser.judge(page, "demo-message");
    await page.getByRole("link", { name: "View trace" }).click();
    await page.locator(".lines", { hasText: "PoolTimeout" }).waitFor();
    await browser.judge(page, "demo-trace");

    await page.goto(`${base}/dashboards`);
    await page.getByRole("link", { name: "Demo shop" }).click();
    await page.waitForURL(/demo-shop/);
    check(await page.locator(".panel .u-over").count() === 5, "each panel has a chart");
    await browser.judge(page, "demo-dashboard");
    await clickChart(page, "#payment-errors", at + 30, 1);
    check((await page.locator("#rows").textContent()).includes("PoolTimeout"), "a panel leads to the exceptions");

    await page.goto(`${base}/dashboards`);
    await page.getByRole("link", { name: "Demo product" }).click();
    await page.waitForURL(/demo-product/);
    check(await page.locator(".panel").count() === 7 && await page.locator(".fault, .empty").count() === 0, "each chart of the product has data");
    check((await page.locator("#users-by-plan .legend li").allTextContents()).join() === "free,plus,business", "users have plans");
    await browser.judge(page, "demo-product");

    for (const from of ["-1h", "-24h"]) {
      await page.goto(`${base}/services?from=${from}`);
      const rows = await page.locator("#all-services tbody tr").allInnerTexts();
      check(rows.length === 4 && rows.every((row) => !/–|\d{4} %/.test(row)), `four services with believable numbers: ${rows}`);
      await browser.judge(page, `demo-services${from}`);
    }
    await page.close();
    await sweepLastMinute(server);
  } finally {
    await server.stop();
  }
}
