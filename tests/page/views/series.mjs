// Metrics: names, statistics, percentiles, what is apart by, cardinality.
import { check, drag } from "../browser.mjs";

const values = (page, at = 0) => page.evaluate((at) => [...document.querySelectorAll("#chart figure")][at].metlogPlot.data.slice(1).map((values) => values.filter((value) => value != null)), at);

export default async function series(browser, server) {
  // Two hosts by tag, so that there is something apart. In one datagram, so that all values are in one window and one hour.
  const lines = Array.from({ length: 30 }, (_, n) => [`api.v1.time:${n}|ms|#node:a`, `api.v1.time:${n + 100}|ms|#node:b`, "api.v1.hits:5|c|#node:a"]);
  await server.datagrams(server.statsd, [lines.flat().join("\n")]);
  await server.until("the metrics are seen", async () => (await server.sql("select count(*) as n from metrics where name like 'api.v1.%' and timestamp < now()"))[0].n >= 3);

  const page = await browser.open("/series?from=-5m");
  await page.locator("#chart .u-over").first().waitFor();
  check(await page.locator("#names li").count() > 4, "there are names");
  await browser.judge(page, "series");

  // Names are found by a part and chosen by a click; several make one chart.
  await page.locator("#find").fill("api kind=timer");
  await page.locator("#find").press("Enter");
  await page.waitForURL(/find=text%3Dapi/);
  check((await page.locator("#names li").count()) === 1, "the list follows the search");
  await page.locator("#names a", { hasText: "api.v1.time" }).click();
  await page.waitForURL(/name=api.v1.time/);
  await page.locator("#chart .legend", { hasText: "api.v1.time p99" }).waitFor();

  // Custom percentile over any window, from merged sketches: within 1 % of the truth, which is 129 for all of them.
  await page.goto(`${page.url()}&percentile=100`);
  await page.locator("select[name=every]").selectOption("1h");
  await page.waitForURL(/stat=p100/);
  await page.locator("#chart .u-over").first().waitFor();
  const [[highest]] = await values(page);
  check(Math.abs(highest - 129) < 1.3, `the percentile is right: ${highest}`);

  // By a tag.
  await page.locator("select[name=by]").selectOption("tag:node");
  await page.waitForURL(/by=tag/);
  await page.locator("#chart .legend", { hasText: "api.v1.time b" }).waitFor();
  const apart = (await values(page)).map(([value]) => value).sort((one, two) => one - two);
  check(Math.abs(apart[0] - 29) < 0.3 && Math.abs(apart[1] - 129) < 1.3, `each tag by itself: ${apart}`);
  await browser.judge(page, "series-by-tag");

  // Counters are rates, and 0 when idle.
  await page.goto(`${server.base}/series?from=-5m&name=api.v1.hits&every=10`);
  await page.locator("#chart .u-over").first().waitFor();
  check((await page.locator("#chart h3").textContent()).endsWith(": rate"), "counters are rates");
  check((await values(page))[0].includes(0), "an idle counter is 0");
  await drag(page, "#chart", 0.4, 0.9);
  await page.waitForURL(/from=20/);
  await page.goBack();

  await page.goto(`${server.base}/series/cardinality?from=-5m`);
  await page.locator("#tags-with-the-most-values tr", { hasText: "node" }).waitFor();
  check((await page.locator("#names-with-the-most-series tr", { hasText: "api.v1.time" }).locator("td").first().textContent()) === "2", "series are counted");
  const first = (part, text) => page.locator(`[id$="${part}"][id^="remote-write"] tr`, { hasText: text }).locator("td").first().textContent();
  check((await first("names-with-the-most-series", "node_cpu_seconds_total")) === "9", "the series of remote write are counted");
  check((await first("labels-with-the-most-values", "instance")) === "3", "and the values of its labels");
  await browser.judge(page, "cardinality");
  await page.goto(`${server.base}/series?find=nane%3Dx`);
  check((await page.locator(".fault").textContent()).includes("did you mean `name`"), "what is wrong is said");
}
