// A shop's owner makes a dashboard from nothing, and asks what one measure cannot tell. The numbers are counted here.
import assert from "node:assert/strict";
import { Server } from "../server.mjs";

const HOUR = 3600;
const NOW = Math.floor(Date.now() / 1000);
const DAY = 24 * HOUR;
const CLICKS_MAX = 25;
/** A zone in which it is now between noon and one, so that no day ends during the test. */
const AHEAD = ((12 - Math.floor((NOW % DAY) / HOUR) + 35) % 24) - 11;
const ZONE = `Etc/GMT${AHEAD > 0 ? "-" : "+"}${Math.abs(AHEAD)}`;

/** Visits of the last ten days, none of them near an end of the last 24 hours. */
function generate() {
  let seed = 7;
  const below = (bound) => { seed = (seed * 48_271) % 2_147_483_647; return seed % bound; };
  const events = [];
  for (const hours of [220, 100, 50, 30, 20, 12, 2]) {
    for (let visit = 0; visit < 25; visit += 1) {
      const user = below(40);
      const who = { user: `u${user}`, country: ["DE", "DE", "FR"][user % 3], variant: "AB"[user % 2], device: user % 5 ? "phone" : "desktop" };
      for (const [step, token] of ["visit", "basket", "paid"].slice(0, 1 + below(3)).entries()) {
        const request = { route: `/${token}`, release: hours > 15 ? "r1" : "r2", status: below(5) === 0 ? 500 : 200, ms: 5 + below(200) };
        const order = token === "paid" ? { amount: 400 + below(2000) / 4 } : {};
        events.push({ at: NOW - hours * HOUR + 3 * visit + step, token, ...who, ...request, ...order });
      }
    }
  }
  return events;
}

const EVENTS = generate();
const LAST_DAY = EVENTS.filter(({ at }) => at > NOW - 24 * HOUR);
const having = (events, key, value) => events.filter((event) => event[key] === value);
const users = (events) => new Set(events.map(({ user }) => user));
const revenue = (events) => events.reduce((sum, { amount }) => sum + (amount ?? 0), 0);
/** The days since 1970, and the date, in that zone. */
const day = ({ at }) => Math.floor((at + AHEAD * HOUR) / DAY);
const date = (days) => new Date(days * DAY * 1000).toISOString().slice(0, 10);
const TODAY = day({ at: NOW });
const onDay = (days) => EVENTS.filter((event) => day(event) === days);
const money = (value) => value.toLocaleString("en-US");

async function send(server) {
  const messages = EVENTS.map(({ at, token, ...fields }) => ({ type: "event", logger: "shop", timestamp: new Date(at * 1000).toISOString(), tokens: [token], fields }));
  const has = (table, rows) => server.until(`${rows} ${table}`, async () => (await server.sql(`select count(*) as n from ${table}`))[0].n === rows);
  // A socket's buffer holds this many.
  for (let sent = 0; sent < messages.length; sent += 100) {
    await server.send(...messages.slice(sent, sent + 100));
    await has("messages", Math.min(sent + 100, messages.length));
  }
  const counts = [[30, 40], [20, 100], [12, 70], [2, 180]].map(([hours, count]) => `shop.mails:${count}|c|T${NOW - hours * HOUR}`);
  await server.datagrams(server.statsd, [counts.join("\n")]);
  // A timer of statsd cannot have a time of its own.
  const dataPoints = [[220, 40], [100, 50], [2, 70]].map(([hours, ms]) => ({
    startTimeUnixNano: `${NOW - hours * HOUR - 1}000000000`, timeUnixNano: `${NOW - hours * HOUR}000000000`,
    count: 1, sum: ms, min: ms, max: ms, explicitBounds: [1000], bucketCounts: [1, 0],
  }));
  const metrics = [{ name: "shop.query", unit: "ms", histogram: { aggregationTemporality: 1, dataPoints } }];
  const body = JSON.stringify({ resourceMetrics: [{ scopeMetrics: [{ metrics }] }] });
  assert.ok((await fetch(`${server.otlp}/v1/metrics`, { method: "POST", headers: { "content-type": "application/json" }, body })).ok);
  await has("metrics", counts.length + dataPoints.length);
}

/** Somebody who uses the controls, and counts each click and each filled field. */
class Owner {
  clicks = 0;

  constructor(page) {
    this.page = page;
  }

  async press(label) {
    this.clicks += 1;
    await Promise.all([this.page.waitForEvent("load"), this.page.locator(`:is(a, button):text-is("${label}")`).first().click()]);
    assert.deepEqual(await this.page.locator(".fault").allTextContents(), [], label);
  }

  /** Sets controls by their names, and waits for the chart that follows by itself. */
  async set(values, prefix = "") {
    for (const [name, value] of Object.entries(values)) {
      this.clicks += 1;
      const control = this.page.locator(`main [name="${prefix}${name}"]:not([type=hidden])`);
      if (await control.evaluate(({ tagName }) => tagName === "SELECT")) await control.selectOption(value);
      else await control.fill(value).then(() => control.blur());
    }
    await this.page.locator("[aria-busy]").waitFor({ state: "detached" });
  }

  /** The texts in each row of a table. */
  rows(table) {
    return this.page.locator(`${table} tbody tr`).evaluateAll((all) => all.map(({ cells }) => [...cells].map((cell) => cell.textContent)));
  }

  async chooseRange(label) {
    await this.page.locator(".picker summary").click();
    await this.press(label);
  }

  async chart() {
    return JSON.parse(await this.page.locator("figure[data-chart]").first().getAttribute("data-chart"));
  }

  numbers() {
    return this.page.locator(".big strong").allTextContents();
  }
}

async function fivePanels(owner, browser) {
  const { page } = owner;
  await owner.press("Dashboards");
  await owner.press("New dashboard");
  await owner.set({ title: "Shop" });
  await owner.press("Save");
  await owner.press("Add a chart");
  await owner.set({ measure: "distinct", field: "user" }, "query.");
  await owner.press("Save and add another");
  await owner.set({ measure: "sum", field: "amount", show: "number" }, "query.");
  assert.deepEqual(await owner.numbers(), [money(revenue(LAST_DAY))], "the preview follows the controls");
  await browser.judge(page, "panels-form");
  await owner.press("Save and add another");
  await owner.press("Funnel");
  await owner.set({ step: "token:visit", "step.2": "token:basket", "step.3": "token:paid" }, "query.");
  await owner.press("Save and add another");
  await owner.press("Retention");
  await owner.press("Save and add another");
  await owner.press("Metric");
  await owner.set({ name: "shop.mails" }, "query.");
  await owner.press("Save");
  assert.ok(owner.clicks <= CLICKS_MAX, `${owner.clicks} clicks`);
  assert.deepEqual([await page.locator(".panel").count(), await page.locator(".own-range").allTextContents()], [5, ["Last 14 days"]]);
  await browser.judge(page, "panels-five");
  const [plot, panel] = await Promise.all([".u-over", ".panel"].map((selector) => page.locator(selector).first().boundingBox()));
  assert.ok(plot.height >= (2 / 3) * panel.height, `the plot has ${plot.height} of ${panel.height} px`);

  const [title, edit] = await Promise.all(["h1", ".dashboard-bar > a"].map((selector) => page.locator(selector).boundingBox()));
  assert.ok(edit.y < title.y + title.height && panel.y < edit.y + 2 * edit.height, "one row stands above the panels");

  await owner.set({ "panel-filter": "country:FR" });
  await Promise.all([page.waitForEvent("load"), page.getByLabel("Filter all panels").press("Enter")]);
  const french = having(LAST_DAY, "country", "FR");
  assert.deepEqual(await owner.numbers(), [money(revenue(french))]);
  assert.equal((await owner.rows("table.funnel"))[0][1], `${users(french).size}`);
}

async function severalMeasures(owner, browser, chart) {
  const { page } = owner;
  await page.goto(chart);
  await owner.set({ measure2: "count", only2: "status:500", measure3: "max", field3: "ms", divide: "2/1", by: "route", show: "top" });
  const expected = ["/visit", "/basket", "/paid"].map((route) => {
    const events = having(LAST_DAY, "route", route);
    const errors = having(events, "status", 500).length;
    return [route, `${events.length}`, `${errors}`, `${Math.max(...events.map(({ ms }) => ms))} ms`, `${Number(((100 * errors) / events.length).toPrecision(3))} %`, ""];
  });
  assert.deepEqual(await owner.rows("table.ranked"), expected);
  await browser.judge(page, "panels-measures");
  await owner.press("count");
  assert.deepEqual(await owner.rows("table.ranked"), expected.toReversed());

  await page.goto(chart);
  await owner.set({ filter: "token:paid", measure2: "distinct", field2: "user", divide: "1/2", show: "number" });
  const orders = having(LAST_DAY, "token", "paid");
  assert.deepEqual(await owner.numbers(), [`${Number((orders.length / users(orders).size).toFixed(2))}`]);

  // The links of a page follow its redrawn chart.
  await owner.press("Histogram");
  await owner.set({ field: "amount", width: "50" });
  await owner.chooseRange("Last 30 days");
  const amounts = having(EVENTS, "token", "paid").map(({ amount }) => amount);
  const bins = Array.from({ length: 10 }, (_, at) => `${amounts.filter((amount) => Math.floor(amount / 50) === 8 + at).length}`);
  assert.deepEqual((await owner.rows(".histogram")).map(([, count]) => count), bins);
  await browser.judge(page, "panels-histogram");
  await owner.set({ show: "heat", every: "1d" });
  await page.locator(".heat-map").waitFor();
  await browser.judge(page, "panels-heat-map");
}

async function beginsInTopThird(page) {
  const { y } = await page.locator(".plot").first().boundingBox();
  assert.ok(y <= page.viewportSize().height / 3, `the plot of ${page.url()} begins ${y} px down`);
}

async function comparisons(owner, browser, chart) {
  const { page } = owner;
  await page.goto(`${chart}&kind=funnel`);
  await owner.set({ step: "token:visit", "step.2": "token:paid", within: "10m", by: "variant" });
  const groups = await owner.rows(".funnel-groups");
  assert.deepEqual(groups.map(([variant]) => variant).sort(), ["A", "B"]);
  for (const [variant, started, paid] of groups) {
    const events = having(LAST_DAY, "variant", variant);
    assert.deepEqual([started, paid.split(" ")[0]], [`${users(events).size}`, `${users(having(events, "token", "paid")).size}`]);
  }
  await browser.judge(page, "panels-funnel");
  const buyers = users(having(LAST_DAY, "token", "paid"));
  const left = [...users(LAST_DAY)].filter((user) => !buyers.has(user));
  await owner.press(`−${left.length}`);
  assert.deepEqual((await owner.rows("#result")).map(([user]) => user).sort(), left.sort());

  await page.goto(new URL("/series?name=shop.mails&stat=count&from=-24h", chart).href);
  await beginsInTopThird(page);
  await owner.set({ show: "number", previous: "true" });
  assert.deepEqual([await owner.numbers(), await page.locator(".previous").textContent()], [["350"], "+775 %, was 40"]);
  await browser.judge(page, "panels-metric");

  await page.goto(chart.replace("-24h", "-7d"));
  await owner.set({ measure: "sum", field: "amount", every: "7d" });
  await page.locator(".u-over").hover();
  const [shown] = await page.locator(".tip div span:last-child").allTextContents();
  assert.ok((await owner.rows(".numbers")).some(([, value]) => value === shown), `the tooltip has ${shown}`);
  await owner.set({ measure: "mean", field: "ms", every: "6h" });
  await browser.judge(page, "panels-line");
  assert.equal(await page.locator(":is(.footnotes, .legend li):visible").count(), 0, "one line has no legend, and its notes wait");
  await page.getByTitle("Data and notes").click();
  await page.getByText("In buckets of 6h").waitFor();
  await owner.set({ measure: "count", every: "1d", by: "country", top: "5" });
  await browser.judge(page, "panels-days");
  await beginsInTopThird(page);

  await owner.press("Search");
  const heights = await page.locator("#rows tbody tr").evaluateAll((all) => all.map((row) => row.getBoundingClientRect().height));
  assert.ok(heights.length > 0 && heights.every((height) => height < 36), `each row has one line: ${heights}`);
  await browser.judge(page, "panels-logs");
}

async function peopleAndReleases(owner, base) {
  const { page } = owner;
  const frame = `zone=${encodeURIComponent(ZONE)}&from=-14d`;
  await page.goto(`${base}/messages?${frame}`);
  await owner.set({ filter: `user:${EVENTS[0].user}` });
  await Promise.all([page.waitForEvent("load"), page.locator("#filter").press("Enter")]);
  assert.equal(await page.locator("#rows tbody tr").count(), having(EVENTS, "user", EVENTS[0].user).length, "a customer's history");

  await page.goto(`${base}/messages/chart?${frame}`);
  await owner.set({ measure: "distinct", field: "user", by: "device", every: "7d" });
  const { names, times, values } = await owner.chart();
  const inWeek = (start) => EVENTS.filter(({ at }) => at >= start && at < start + 7 * DAY);
  assert.deepEqual(values, names.map((device) => times.map((start) => users(having(inWeek(start), "device", device)).size)), "weekly users");

  await owner.press("Retention");
  await owner.set({ first: "token:visit", again: "token:paid" });
  const first = day(EVENTS[0]);
  const cohort = users(onDay(first));
  const buyers = (later) => [...users(having(onDay(first + later), "token", "paid"))].filter((user) => cohort.has(user)).length;
  const [[, size, ...cells]] = await owner.rows("table.retention");
  const expected = Array.from({ length: TODAY - first + 1 }, (_, later) => `${buyers(later)}`);
  assert.deepEqual([size, cells.map((cell) => cell.split(" ").at(-1))], [`${cohort.size}`, expected], "visitors who return to buy");

  await page.goto(`${base}/messages/chart?${frame}&kind=ratio`);
  await owner.set({ part: "status:500", by: "release", show: "top" });
  const errors = (release) => having(having(EVENTS, "release", release), "status", 500).length;
  const share = (release) => (100 * errors(release)) / having(EVENTS, "release", release).length;
  const shares = await owner.rows("table.ranked");
  assert.ok(shares.length === 2 && shares.every(([release, shown]) => Math.abs(parseFloat(shown) - share(release)) < 0.051), `error rates: ${shares}`);
  await owner.press("r2");
  assert.equal(await page.locator("#rows tbody tr").count(), errors("r2"), "the rows of a release's errors");

  await page.goto(`${base}/series?name=shop.query&stat=mean&from=-7d`);
  await owner.set({ show: "number", previous: "true" });
  assert.deepEqual([await owner.numbers(), await page.locator(".previous").textContent()], [["60 ms"], "+50 %, was 40 ms"], "a timer against last week");
  await owner.set({ previous: "28d" });
  assert.equal(await page.locator(".previous").textContent(), "no earlier data", "and against four weeks earlier");
}

async function totalOfCounter(owner, base) {
  await owner.page.goto(`${base}/series?name=shop.mails&stat=count&every=86400&from=-7d`);
  await owner.press("Save as report");
  await owner.set({ show: "number" }, "query.");
  await owner.press("Save");
  assert.deepEqual(await owner.numbers(), ["390"], "a counter's total as a big number");
}

async function days(owner, browser, base) {
  const { page } = owner;
  await page.goto(`${base}/messages/chart?zone=${encodeURIComponent(ZONE)}&from=-7d`);
  await owner.set({ measure: "sum", field: "amount", every: "1d" });
  const file = await (await fetch(base + await page.locator("a:text-is('CSV')").getAttribute("href"))).text();
  const found = file.trim().split("\n").slice(1).map((line) => [line.slice(0, 10), Number(line.split(",")[1])]);
  assert.deepEqual(found, Array.from({ length: 8 }, (_, at) => [date(TODAY - 7 + at), revenue(onDay(TODAY - 7 + at))]), "daily revenue as CSV");

  await owner.set({ show: "number", previous: "true" });
  await owner.chooseRange("Today");
  const morning = onDay(TODAY - 1).filter(({ at }) => at < NOW - DAY);
  const was = (await page.locator(".previous").textContent()).split("was ")[1];
  assert.deepEqual([await owner.numbers(), was], [[money(revenue(onDay(TODAY)))], money(revenue(morning))], "today against yesterday");

  await owner.chooseRange("Yesterday");
  await page.getByRole("link", { name: "Add to dashboard" }).click();
  await page.getByRole("dialog").waitFor();
  await browser.axeOf(page, "the menu of dashboards");
  await browser.picture("panels-menu");
  await owner.press("Shop");
  assert.deepEqual(await owner.numbers(), [revenue(LAST_DAY), revenue(onDay(TODAY - 1))].map(money), "yesterday's revenue beside that of 24 hours");
}

async function alertOnSlowRequests(owner, browser, chart) {
  const { page } = owner;
  await page.goto(chart);
  await owner.press("Alert on this");
  assert.equal(await page.locator("form.draft :is(input, select, textarea):visible").count(), 8, "the fields of an alert");
  await owner.set({ "query.measure": "max", "query.field": "ms", "alert.window": "1d", "alert.threshold": "0.1s" });
  const slowest = Math.max(...LAST_DAY.map(({ ms }) => ms));
  const { threshold, unit, values } = await owner.chart();
  assert.deepEqual([await page.locator("figure").count(), threshold, unit, values[0].at(-1)], [1, 100, "ms", slowest]);
  assert.equal(await page.getByLabel("Threshold (ms)").inputValue(), "0.1s", "the label follows the measure");
  await browser.judge(page, "panels-alert");
  await owner.press("Cancel");
}

async function longNames(page, server, chart) {
  const routes = ["basket", "invoice"].flatMap((word) => [`${"/projects".repeat(7)}/${word}`, `${"/teams".repeat(4)}/${word}${"/items".repeat(7)}`]);
  await server.send(...routes.map((route) => ({ type: "long", logger: "shop", fields: { route } })));
  await server.until("the routes", async () => (await server.sql("select count(*) as n from messages where type = 'long'"))[0].n === routes.length);
  await page.goto(`${chart}&filter=type%3Dlong&by=route`);
  await page.locator(".u-over").hover();
  const labels = await page.locator(".tip div span:first-child").evaluateAll((all) => all.filter((it) => it.scrollWidth <= it.clientWidth).map((it) => it.textContent));
  assert.equal(new Set(labels).size, routes.length, `a tooltip tells long names apart: ${labels}`);
}

async function withoutScripts(browser, chart) {
  const context = await browser.context.browser().newContext({ javaScriptEnabled: false });
  try {
    const owner = new Owner(await context.newPage());
    await owner.page.goto(chart);
    await owner.page.locator("#filter").fill("country:FR");
    await owner.page.locator("[name=measure]").selectOption("sum");
    await owner.page.locator("[name=field]").fill("amount");
    await owner.page.locator("[name=show]").selectOption("number");
    await owner.page.getByRole("button", { name: "Search" }).click();
    await owner.page.locator(".big").waitFor();
    assert.deepEqual(await owner.numbers(), [money(revenue(having(LAST_DAY, "country", "FR")))], "the form works without scripts");
  } finally {
    await context.close();
  }
}

export default async function panels(browser, { binary }) {
  const server = await Server.startWith(binary, [], "");
  try {
    await send(server);
    const owner = new Owner(await browser.open("/messages?zone=utc", { base: server.base }));
    const chart = `${server.base}/messages/chart?zone=utc&from=-24h`;
    await fivePanels(owner, browser);
    await severalMeasures(owner, browser, chart);
    await comparisons(owner, browser, chart);
    await peopleAndReleases(owner, server.base);
    await days(owner, browser, server.base);
    await totalOfCounter(owner, server.base);
    await withoutScripts(browser, chart);
    await alertOnSlowRequests(owner, browser, chart);
    await longNames(owner.page, server, chart);
  } finally {
    await server.stop();
  }
}
