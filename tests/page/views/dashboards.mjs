// A dashboard: editing it in place by mouse and by keyboard, its variables, and refreshing.
import assert from "node:assert/strict";
import { holdRefresh } from "../browser.mjs";
import { HOSTILE } from "../server.mjs";

const WITHIN = "from messages where timestamp >= :from and timestamp < :to";
const button = (page, name) => page.getByRole("button", { name, exact: true });
const link = (page, name) => page.getByRole("link", { name, exact: true });
const follow = (page, control) => Promise.all([page.waitForEvent("load"), control.press("Enter")]);
const layout = (page) => page.locator(".panel").evaluateAll((all) => all.map((it) => `${it.querySelector("h2").textContent} ${it.dataset.width}×${it.dataset.height}`));

async function post(server, path, fields) {
  const response = await fetch(server.base + path, { method: "POST", body: new URLSearchParams({ action: "save", ...fields }), redirect: "manual" });
  assert.equal(response.status, 303, await response.text());
  return response.headers.get("location");
}

async function drag(page, handle, target) {
  await handle.hover();
  const { x, y } = await handle.boundingBox();
  await page.mouse.down();
  await page.mouse.move(...target(x, y), { steps: 8 });
  await page.mouse.up();
}

/** Zooming, Back and reloading keep the unsaved panels. */
async function zoomAndReturn(page) {
  const unsaved = await layout(page);
  const shows = (wanted) => page.waitForFunction((titles) => document.readyState === "complete"
    && [...document.querySelectorAll(".panel h2")].map((it) => it.textContent).join() === titles, wanted.map((it) => it.replace(/ \S+$/, "")).join());
  await Promise.all([page.waitForEvent("load"), drag(page, page.locator(".u-over"), (x, y) => [x + 30, y + 20])]);
  assert.match(page.url(), /to=20/);
  assert.deepEqual(await layout(page), unsaved);
  await follow(page, link(page, "Duplicate: Errors"));
  const accept = (dialog) => dialog.accept();
  page.on("dialog", accept);
  await page.reload();
  await shows([...unsaved, unsaved[1]]);
  await page.goBack();
  await shows(unsaved);
  await page.goBack();
  await page.waitForURL((address) => !address.searchParams.has("to"));
  await shows(unsaved);
  assert.deepEqual(await layout(page), unsaved);
  page.off("dialog", accept);
}

async function edit(browser, page) {
  await follow(page, link(page, "Edit"));
  await follow(page, link(page, "New panel"));
  const field = (name) => page.locator(`.draft [name="${name}"]`);
  await field("title").fill("Errors");
  await field("sql").fill(`select count(*) as errors ${WITHIN} and severity <= 3`);
  await field("sql").press("Control+Space");
  await page.locator(".cm-content").press("Control+End");
  await page.keyboard.type(" and hostn");
  await page.getByRole("option", { name: /hostname/ }).click();
  await page.keyboard.type(" is not null");
  assert.match(await field("sql").inputValue(), /and hostname is not null$/);
  await field("title").focus();
  await page.locator(".previews .big").waitFor();
  await follow(page, button(page, "Preview"));
  await field("chart.critical").fill("1");
  await browser.judge(page, "dashboard-new-panel");
  await follow(page, field("title"));
  await page.getByLabel("A report to add").selectOption("error-rate");
  await follow(page, button(page, "Add"));
  await button(page, "Remove: Share of error messages").press("Enter");

  await button(page, "Move: Errors").press("ArrowLeft");
  for (const key of ["ArrowLeft", "ArrowLeft", "ArrowLeft", "ArrowUp"]) await button(page, "Resize: Errors").press(key);
  assert.deepEqual(await layout(page), ["Errors 3×3", "By logger 6×4"]);
  const column = (await page.locator(".panels").boundingBox()).width / 12;
  await drag(page, button(page, "Resize: By logger"), (x, y) => [x + 3 * column, y + 82]);
  await drag(page, button(page, "Move: By logger"), (_, y) => [column, y + 40]);
  assert.deepEqual(await layout(page), ["By logger 9×5", "Errors 3×3"]);
  await browser.judge(page, "dashboard-editing");
  await zoomAndReturn(page);

  await follow(page, link(page, "Edit: Errors"));
  await field("title").fill("All errors");
  await follow(page, field("title"));
  await follow(page, button(page, "Save"));
  assert.ok(!page.url().includes("edit-"));
  assert.deepEqual(await layout(page), ["By logger 9×5", "All errors 3×3"]);
}

async function choose(browser, page) {
  await page.locator(".several summary").click();
  for (const name of ["shop.web", "shop.accounts"]) await page.getByLabel(name, { exact: true }).check();
  assert.equal(await page.getByLabel(HOSTILE.script, { exact: true }).count(), 1);
  await browser.judge(page, "dashboard-variable");
  await follow(page, button(page, "Show"));
  assert.deepEqual((await page.locator(".legend li").allTextContents()).sort(), ["of shop.accounts", "of shop.web"]);
  await page.locator("figure[data-marked*='shop.payments 2.14.0']").waitFor();
  const heights = await page.locator(".panel > .card").evaluateAll((all) => all.map((card) => card.offsetHeight));
  assert.equal(heights[1], heights[0], "a number is as tall as the chart beside it");
  await browser.judge(page, "dashboard-panels");
}

async function refresh(page, server) {
  await page.locator(".refresh summary").click();
  await follow(page, link(page, "5s"));
  await page.locator(".legend button").first().click();
  await page.locator(".extras summary").first().press("Enter");
  await page.locator(".numbers summary").press("Enter");
  await page.evaluate(() => {
    const look = () => {
      if (!document.querySelector(".panel canvas")?.width) window.flickered = true;
      requestAnimationFrame(look);
    };
    look();
  });
  const errors = async () => Number((await page.locator(".big strong").textContent()).replace(",", ""));
  const before = await errors();
  await server.send(...Array(20).fill({ type: "log", logger: "refreshed", severity: 3 }));
  await server.until("the number grows", async () => await errors() >= before + 20);
  const kept = () => [window.flickered, document.querySelectorAll(".legend .off, .numbers[open]").length, document.activeElement.textContent];
  assert.deepEqual(await page.evaluate(kept), [undefined, 2, "Data table"]);
  await page.getByLabel("refreshed", { exact: true }).waitFor({ state: "attached" });

  await page.locator(".panel").first().evaluate((panel) => {
    panel.append(Object.assign(document.createElement("details"), { className: "long", open: true }));
  });
  await page.locator(".stale", { hasText: "a long text is open" }).waitFor();
  await page.locator("details.long[open]").evaluate((details) => details.remove());
  await page.locator(".stale").waitFor({ state: "detached" });

  // A hidden page sets no further timer, and waits to be shown.
  await holdRefresh(page);
  await page.evaluate(() => new Promise((paused) => {
    const listen = document.addEventListener.bind(document);
    document.addEventListener = (name, ...rest) => { listen(name, ...rest); if (name === "visibilitychange") paused(); };
  }));
  await page.route(/dashboards/, (route) => route.abort());
  await page.evaluate(() => window.releaseRefresh());
  await page.locator(".stale").waitFor();
  await page.unroute(/dashboards/);
  await page.locator(".stale").waitFor({ state: "detached" });
}

export default async function dashboards(browser, server) {
  const report = await post(server, "/reports/-/new", {
    title: "By logger",
    sql: `select time_bucket(:bucket, timestamp) as time, logger, count(*) as n ${WITHIN} and logger in (:loggers) group by 1, 2`,
    "parameters.loggers.query": `select distinct logger ${WITHIN}`,
    "parameters.loggers.multiple": "true",
    "chart.type": "line",
    "chart.legend": "of {{logger}}",
    "chart.warning": "40",
  });
  const path = await post(server, "/dashboards/-/new", { title: "Arranged", from: "-1h", "panels.0.report": report.split("/").at(-1) });
  const page = await browser.open(path);
  await edit(browser, page);
  await choose(browser, page);
  await refresh(page, server);

  await page.goto(`${server.base}${path}/edit?earlier=1`);
  await follow(page, button(page, "Save"));
  assert.deepEqual(await layout(page), ["By logger 6×4"]);
  for (const [saved, version] of [[path, 3], [report, 1]]) await post(server, `${saved}/edit`, { action: "delete", version });
}
