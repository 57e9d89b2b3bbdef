// Takes the pictures of the manual from the demo: `cargo xtask tour`.
// Arguments: the binary, the node_modules with Playwright, and the directory for the pictures.
import { execFileSync } from "node:child_process";
import { writeFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { Browser, check } from "./browser.mjs";
import { Server } from "./server.mjs";

const QUERY = `select time_bucket(:bucket, timestamp) as time, service, count(*) as spans
from spans where timestamp >= :from and timestamp < :to
group by 1, 2 order by 1`;
const LIVE_ROWS = 12;

/** Each picture's name, with the path of its view. */
async function views(server, page) {
  const link = async (path, name) => {
    await page.goto(server.base + path);
    return page.getByRole("link", { name }).first().getAttribute("href");
  };
  const [{ id }] = await server.sql("select fields['trace_id'] as id from messages where exception_of(payload, fields) like '%PoolTimeout%' and fields['trace_id'] in (select trace_id from spans) order by timestamp desc limit 1");
  return {
    overview: "/",
    incident: await link("/services?service=shop.payments", "Details"),
    compare: await link("/services?service=shop.payments", "Compare"),
    service: "/services?service=shop.payments",
    exceptions: await link("/exceptions", "PoolTimeout"),
    logs: `/messages?filter=${encodeURIComponent("severity<=warning")}`,
    chart: "/messages/chart?filter=type%3Dpage&measure=distinct&field=user&by=plan&every=1h&from=-24h",
    "chart-share": `/traces/chart?measure2=count&only2=${encodeURIComponent("status=error")}&divide=2/1&by=service&show=top`,
    "chart-earlier": "/series?name=shop.pages&stat=count&every=1h&previous=1d&from=-24h",
    "chart-heat": `/traces/chart?kind=histogram&field=duration&show=heat&filter=${encodeURIComponent("service=shop.payments")}`,
    "chart-alert": `${await link("/traces/chart?measure=p95&field=duration&filter=service%3Dshop.payments", "Alert on this")}&alert.threshold=1s`,
    funnel: await link(await link("/dashboards", "Demo product"), "Open Purchase funnel"),
    live: "/live",
    traces: "/traces?service=shop.payments",
    trace: `/traces/${id}`,
    map: "/traces/map",
    metrics: "/series?stat=p95&name=shop.checkout&name=shop.page",
    explore: `/explore?sql=${encodeURIComponent(QUERY)}`,
    reports: "/reports",
    dashboard: await link("/dashboards", "Demo shop"),
    alerts: "/alerts",
    mesh: "/mesh",
    pipeline: "/overview/pipeline",
  };
}

/** A PNG with a palette, which is a fraction of the size. */
async function picture(page, url) {
  // The live view's connection never rests.
  const isLive = url.endsWith("/live");
  const response = await page.goto(url, { waitUntil: isLive ? "load" : "networkidle" });
  if (isLive) {
    await page.locator("#live tbody tr").nth(LIVE_ROWS - 1).waitFor();
    await page.locator(".counts", { hasText: /^[1-9]/ }).waitFor();
  }
  const faults = await page.locator(".fault:visible").allInnerTexts();
  check(response.ok() && faults.length === 0, `${url}: status ${response.status()} ${faults}`);
  const { width, height } = page.viewportSize();
  const content = await page.locator("main").boundingBox();
  const clip = { x: 0, y: 0, width, height: Math.min(height, Math.ceil(content.y + content.height)) };
  return execFileSync("pngquant", ["--nofs", "--strip", "128", "-"], { input: await page.screenshot({ clip }) });
}

const [binary, modules, directory] = process.argv.slice(2);
const server = await Server.startDemo(resolve(binary));
let browser;
try {
  await server.until("the demo's alert fires", async () => (await (await fetch(server.base)).text()).includes("Payment errors"));
  browser = await Browser.start(modules, server);
  const page = await browser.context.newPage();
  for (const [name, path] of Object.entries(await views(server, page))) {
    writeFileSync(join(directory, `${name}.png`), await picture(page, server.base + path));
  }
} finally {
  await browser?.stop();
  await server.stop();
}
