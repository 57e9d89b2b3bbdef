// What all charts share: their axes, Back, a link that lasts, and a connection that drops.
import assert from "node:assert/strict";
import { holdRefresh } from "../browser.mjs";

const dataOf = async (page) => JSON.parse(await page.locator("figure[data-chart]").first().getAttribute("data-chart"));

async function menus(browser) {
  const page = await browser.open("/messages/chart?filter=type=sized");
  const title = (text) => page.locator(".chart-title", { hasText: text }).waitFor();
  const quotients = () => page.locator("select[name=divide] option").evaluateAll((all) => all.map(({ value }) => value));
  const per = page.locator("select[name=every]");
  await page.locator("select[name=measure2]").selectOption("rate");
  await title("per second");
  assert.deepEqual(await quotients(), ["", "1/2", "2/1"]);
  await per.selectOption("5m");
  await page.waitForURL(/every=5m/);

  await page.evaluate(() => history.back());
  await page.waitForFunction(() => document.querySelector("select[name=every]")?.value === "" && document.querySelector(".u-over"));
  assert.equal(await page.locator("select[name=measure2]").inputValue(), "rate");
  assert.notEqual((await dataOf(page)).bucket, 300);
  await page.evaluate(() => history.back());
  await page.waitForFunction(() => document.querySelector("select[name=measure2]")?.value === "" && document.querySelector(".u-over"));
  assert.deepEqual((await dataOf(page)).names, ["count"]);
  await page.evaluate(() => history.forward());
  await page.waitForFunction(() => document.querySelector("select[name=measure2]")?.value === "rate" && document.querySelector(".u-over"));

  await page.route("**/messages/chart?*", (route) => route.abort("connectionreset"));
  await per.selectOption("1h");
  await page.locator(".redrawn:not([aria-busy]) .fault", { hasText: "connection" }).waitFor();
  assert.equal(await page.locator("figure").count(), 0);
  await browser.judge(page, "drawing-dropped");
  await page.unrouteAll();
  await per.selectOption("5m");
  assert.equal((await dataOf(page)).bucket, 300);
}

async function permalinks(browser, server) {
  const page = await browser.open("/messages");
  for (const [path, seconds] of [["/messages?filter=type=sized", 3600], ["/traces?from=-3h", 10_800], ["/messages/chart?kind=funnel", 604_800], ["/services?from=yesterday&to=today", 86_400], ["/alerts", 3600]]) {
    await page.goto(server.base + path);
    await holdRefresh(page);
    const before = new URL(page.url()).searchParams;
    await Promise.all([page.waitForEvent("load"), page.getByRole("link", { name: "Permalink" }).click()]);
    const after = new URL(page.url()).searchParams;
    const length = (Date.parse(after.get("to")) - Date.parse(after.get("from"))) / 1000;
    assert.ok(length === seconds || length === seconds + 1, `${path}: ${page.url()}`);
    for (const key of ["filter", "kind", "zone"]) assert.equal(after.get(key), before.get(key));
    assert.equal(await page.locator("a.permalink").count(), 0);
  }
}

/** Explore runs a query without loading the page again. */
async function rangeOfExplore(browser, server) {
  const page = await browser.open("/explore");
  const run = async (sql) => {
    await page.locator(".editor .cm-content").click();
    await page.keyboard.press("Control+A");
    await page.keyboard.insertText(sql);
    await page.keyboard.press("Control+Enter");
    await page.locator("#result:not([aria-busy]) th", { hasText: sql.split(" ").at(-1) }).waitFor();
  };
  const follow = async (control) => {
    await Promise.all([page.waitForEvent("load"), control.click()]);
    return new URL(page.url()).searchParams;
  };
  for (const [at, control] of [page.getByRole("link", { name: "Last 3 hours" }), page.getByRole("button", { name: "Apply" })].entries()) {
    await run(`select 1 as run${at}`);
    await page.locator(".picker > summary").click();
    assert.deepEqual((await follow(control)).getAll("sql"), [`select 1 as run${at}`]);
  }
  const permalink = page.getByRole("link", { name: "Permalink" });
  const loaded = Date.parse(new URL(await permalink.evaluate(({ href }) => href)).searchParams.get("to"));
  await server.until("the range has moved on", () => Date.now() > loaded);
  await run("select 1 as shared");
  const shared = await follow(permalink);
  assert.equal(shared.get("sql"), "select 1 as shared");
  assert.ok(Date.parse(shared.get("to")) > loaded, page.url());
}

async function axes(browser, server) {
  const page = await browser.open("/messages/chart?filter=type=sized&measure=max&field=sent_bytes");
  for (const factor of [1e-7, 1, 2.3, 7, 1100]) {
    const sql = `select timestamp, ${factor} * 512000000 as n from messages where type = 'sized' limit 1`;
    const fields = new URLSearchParams({ action: "save", title: "Size", sql, "chart.unit": "bytes", "chart.type": "line" });
    const saved = await fetch(`${server.base}/reports/-/new`, { method: "POST", body: fields });
    await page.goto(saved.url);
    await page.locator(".u-over").waitFor();
    const labels = await page.locator("figure[data-chart]").evaluate(({ metlogPlot: plot }) => plot.axes[1]._values);
    const bytes = labels.map((label) => Number.parseFloat(label) * 1024 ** ["B", "KiB", "MiB", "GiB", "TiB"].indexOf(label.split(" ")[1]));
    assert.ok(labels.length > 2 && Number.isInteger(Math.log2(bytes[1])), `${labels}`);
    assert.deepEqual(bytes, bytes.map((_, at) => at * bytes[1]), `${labels}`);
    await fetch(`${saved.url.split("?")[0]}/edit`, { method: "POST", body: new URLSearchParams({ action: "delete", version: "1" }) });
  }
  for (const [name, path] of Object.entries({
    bytes: "/messages/chart?filter=type=sized&measure=max&field=sent_bytes",
    bins: "/messages/chart?filter=type=sized&kind=histogram&field=sent_bytes",
    heat: "/traces/chart?kind=histogram&field=duration&show=heat&from=-15m",
    future: `/traces?from=-15m&to=${new Date(Date.now() + 900_000).toISOString()}`,
  })) {
    await page.goto(server.base + path);
    await page.locator("figure").first().waitFor();
    await browser.judge(page, `drawing-${name}`);
  }
}

export default async function drawing(browser, server) {
  const sizes = [1e8, 3e8, 1.2e9];
  await server.send(...sizes.map((size, at) => ({ type: "sized", timestamp: new Date(Date.now() - at * 60_000).toISOString(), fields: { sent_bytes: size } })));
  await server.until("the sizes", async () => (await server.sql("select count(*) as n from messages where type = 'sized'"))[0].n === sizes.length);
  await menus(browser);
  await permalinks(browser, server);
  await rangeOfExplore(browser, server);
  await axes(browser, server);
}
