// The manual's tour of the demo, by its own clicks: at the start, and half an hour later.
import { execFileSync } from "node:child_process";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { check, clickChart, holdRefresh } from "../browser.mjs";
import { Server } from "../server.mjs";

const LATER_SECONDS = 30 * 60;

/** A wall clock for the server, which `shift` sets ahead of the real one by some seconds. */
function shiftedClock(folder) {
  const [library, offset] = ["clock.so", "clock.offset"].map((name) => join(folder, name));
  execFileSync("cc", ["-shared", "-fPIC", "-o", library, join(import.meta.dirname, "../../support/clock.c"), "-ldl", "-lpthread"]);
  writeFileSync(offset, new BigInt64Array(1));

  // The server has mapped the file, so it must never be truncated.
  const shift = (seconds) => writeFileSync(offset, BigInt64Array.of(BigInt(seconds)), { flag: "r+" });
  return { environment: { LD_PRELOAD: library, CLOCK_OFFSET: offset }, shift };
}

/** Waits until the demo's traffic, and the evaluation of its alert, have reached a time in seconds. */
async function reach(server, seconds) {
  await server.until("the demo's traffic", async () => (await server.sql("select to_unixtime(max(timestamp)) as at from spans"))[0].at >= seconds);
  await server.until("the alert's evaluation", async () => {
    const { rules } = await (await fetch(`${server.base}/api/alerts`)).json();
    return rules.some((rule) => rule.evaluated >= seconds * 1e6);
  });
}

async function walk(page, server, when) {
  const follow = async (link) => {
    await holdRefresh(page);
    await Promise.all([page.waitForEvent("load"), link.first().click()]);
  };
  const click = (name, within = "main") => follow(page.locator(within).getByRole("link", { name, exact: typeof name === "string" }));
  const open = (view) => click(view, "nav[aria-label=Views]");
  const shows = async (selector, promised) => {
    const shown = (await page.locator(selector).allInnerTexts()).join("\n");
    check(promised.test(shown), `${when}, ${page.url()} has no ${promised} in ${selector}: ${shown.slice(0, 600)}`);
    check(await page.locator("main .fault:visible").count() === 0, `${when}, ${page.url()} has an error`);
  };
  const charts = async (count) => {
    const drawn = await page.locator("main .u-over").count();
    check(drawn >= count && await page.locator("main .empty:visible").count() === 0, `${when}, ${page.url()} has ${drawn} charts, or an empty card`);
  };

  await page.goto(server.base);
  await shows("#incidents li", /calls to Redis are slow.*shop\.payments failed.*after the deploy/s);
  await click("Details", "#incidents");
  await shows(".incident", /Redis.*timeline.*where a slow request lost time/s);
  await click("Compare");
  await shows("table.compare tbody tr", /network\.peer\.address\s+10\.0\.9\.4/);
  await click(/^← Back to Last 1 hour/);

  await open("Services");
  await click("shop.payments");
  await charts(4);
  const [{ at }] = await server.sql("select to_unixtime(date_trunc('minute', timestamp)) as at from messages where severity = 3 and timestamp > now() - interval '55 minutes' group by 1 order by count(*) desc limit 1");
  await clickChart(page, "#error-messages", at + 30, 1);
  await shows("#rows", /PoolTimeout/);
  await click(/^← Back to Last 1 hour/);

  await open("Exceptions");
  await click(/^PoolTimeout/);
  await shows("#stack-trace", /db\.py:41/);

  await open("Logs");
  await page.locator("#filter").fill("severity<=warning");
  await Promise.all([page.waitForEvent("load"), page.locator("#filter").press("Enter")]);
  await follow(page.locator("#rows tr", { hasText: "PoolTimeout" }).locator("a.row"));
  await shows("#context", /connection pool exhausted/);
  await click("View trace");
  await shows(".lines", /PoolTimeout/);

  await open("Traces");
  await shows("#results tbody tr", /shop\.web: /);
  await click("Map");
  await shows("#calls-between-services tbody tr", /shop\.web\s+shop\.payments/);

  await open("Logs");
  await click("Chart");
  await charts(1);
  await click("Search");
  await click("Live");
  await page.locator("#live tbody tr").first().waitFor();

  await open("Metrics");
  await shows("#names", /shop/);

  await open("Dashboards");
  await click("Explore");
  await page.getByRole("button", { name: "Run", exact: true }).click();
  await page.locator("#result .u-over").waitFor();
  await click("Reports");
  await click("Revenue by region");
  await shows("#result", /Europe/);
  await open("Dashboards");
  await click("Demo shop");
  await charts(5);

  await open("Alerts");
  await shows("main tr:has-text('Payment errors')", /firing/);
  await open("Mesh");
  await shows("main", /eu-2/);
  await open("Overview");
  await click("Pipeline");
  await shows("#ledger", /stored/i);
}

export default async function tour(browser, shared) {
  const folder = mkdtempSync(join(tmpdir(), "metlog-clock-"));
  const clock = shiftedClock(folder);
  const server = await Server.startWith(shared.binary, ["--demo"], "", { hasReceivers: false, hasFolder: false, environment: clock.environment });
  try {
    await server.until("the demo's alert fires", async () => (await (await fetch(`${server.base}/api/alerts`)).text()).includes("firing"));
    const page = await browser.open("/alerts", { base: server.base });
    await walk(page, server, "at the start");

    clock.shift(LATER_SECONDS);
    await reach(server, Math.floor(Date.now() / 1000) + LATER_SECONDS - 5);
    await walk(page, server, "half an hour later");
    await page.close();
  } finally {
    await server.stop();
    rmSync(folder, { recursive: true });
  }
}
