// Alerts: rules with state and value, active alerts, history, and the way to a rule's page.
import { renameSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { check } from "../browser.mjs";
import { HOSTILE } from "../server.mjs";

/** Writes a rule in one step, so that the server never reads half of it. */
function writeRule(server, name, title, sql, alert = "") {
  const draft = join(server.reports, `${name}.draft`);
  writeFileSync(draft, `title = '''${title}'''\nsql = """${sql}"""\n[alert]\nthreshold = "> 0.05"\nevery = "2s"\n${alert}`);
  renameSync(draft, join(server.reports, `${name}.toml`));
}

export default async function alerts(browser, server) {
  const rules = async () => (await (await fetch(`${server.base}/api/alerts`)).json()).rules;
  const phases = async (name) => (await rules()).find(({ rule }) => rule === name)?.alerts.map(({ phase }) => phase).join();
  const rates = (cart) => `select * from (values ('${HOSTILE.script}', 1.0 / 3), ('cart', ${cart})) t(logger, rate)`;
  try {
    writeRule(server, "rate", "Error rate", rates(0.2));
    writeRule(server, "slow", "Slow checkouts", "select 0.07 as share", 'for = "1h"');
    writeRule(server, "quiet", HOSTILE.image, "select 0.01 as share");
    writeRule(server, "typo", "Queue depth", "select depth from nowhere");
    await server.until("both rows fire", async () => await phases("rate") === "firing,firing" && await phases("typo") === "firing");
    writeRule(server, "rate", "Error rate", rates(0));
    await server.until("one row resolves", async () => await phases("rate") === "firing");

    const page = await browser.open("/");
    await page.getByRole("navigation", { name: "Views" }).getByRole("link", { name: "Alerts" }).click();
    await page.locator("#history tbody").waitFor();
    const cells = (title) => page.locator("#rules tbody tr", { hasText: title }).locator("td").allTextContents();
    for (const [title, state, value, condition] of [
      ["Error rate", "1 firing", "0.333", "> 0.05"],
      ["Slow checkouts", "1 pending", "0.07", "> 0.05 for 60 min"],
      [HOSTILE.image, "normal", "0.01", "> 0.05"],
      ["Queue depth", "error", "unknown", "> 0.05"],
    ]) {
      const row = await cells(title);
      check([row[0], row[2], row[3]].join("|") === [state, value, condition].join("|"), `${title}: ${row}`);
      check(/^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d$/.test(row[5]), `the last evaluation of ${title}: ${row[5]}`);
    }
    const history = await page.locator("#history tbody tr", { hasText: "logger=cart" }).locator(".badge").allTextContents();
    check(history.join() === "resolved,firing", `newest first: ${history}`);
    await browser.judge(page, "alerts");
    await page.locator("#rules").getByRole("link", { name: "Error rate" }).click();
    await page.waitForURL(/\/alerts\/rules\/rate/);
    check(await page.locator("nav [aria-current=page]").first().textContent() === "Alerts", "the page is under Alerts");
    check(await page.locator("#alert-state h2").textContent() === "1 firing Value: 0.333", "it has the state");
    check(await page.locator("#history tbody tr").count() === 3, "and only its own history");
    await browser.judge(page, "alert");

    const sql = "select time_bucket(:bucket, timestamp) as time, count(*) / 1000.0 as thousands from messages where timestamp >= :from and timestamp < :to and logger = 'shop.payments' and severity <= 3 group by 1";
    writeRule(server, "slow", "Failed payments", sql, 'window = "5m"');
    await page.goto(`${server.base}/reports/slow`);
    await page.locator("#result .u-over").waitFor();
    const isDrawn = await page.locator("#result figure").evaluate(({ metlogPlot: plot }) => {
      const pixels = plot.ctx.getImageData(plot.bbox.left, Math.round(plot.valToPos(0.05, "y", true)), 20, 1).data;
      return pixels.some((red, at) => at % 4 === 0 && red > pixels[at + 1] + 80);
    });
    check(isDrawn, "the chart draws the threshold");
    await browser.judge(page, "alert-chart");
  } finally {
    for (const name of ["rate", "slow", "quiet", "typo"]) rmSync(join(server.reports, `${name}.toml`), { force: true });
  }
  await server.until("removed rules are gone", async () => (await rules()).length === 0);
}
