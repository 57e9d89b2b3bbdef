// Eighteen everyday tasks of a service's owner, done with the controls alone. The numbers are counted here from the events.
import { once } from "node:events";
import { createServer as createHttpServer } from "node:http";
import { createServer } from "node:net";
import { createInterface } from "node:readline";
import { json } from "node:stream/consumers";
import { isDeepStrictEqual } from "node:util";
import { check, clickChart } from "../browser.mjs";
import { Server } from "../server.mjs";

const DAY = 86_400;
const TRACE = "5b8efff798038103d269b633813fc60d";
const NOW = Math.floor(Date.now() / 1000);

/** Two weeks of visits, oldest first. None is near an end of either week, so a range may move while the test runs. */
function generate() {
  let seed = 1;
  const below = (bound) => { seed = (seed * 48_271) % 2_147_483_647; return seed % bound; };
  const events = [];
  for (const day of [12, 9, 6, 4, 3, 1, 0]) {
    let at = NOW - day * DAY - 7200;
    for (let visit = 0; visit < 30; visit += 1) {
      const user = below(60);
      for (const token of ["open", "edit", "share"].slice(0, 1 + below(3))) {
        at += 1;
        const isError = below(4) === 0;
        const who = { user: `u${user}`, plan: ["free", "free", "pro", "team"][user % 4], customer: `c${user % 14}` };
        events.push({ at, token, isError, ...who, route: `/${token}`, ms: 5 + below(240), build: isError ? "b7" : `b${below(3)}` });
      }
    }
  }
  return events;
}

const EVENTS = generate();
const WEEK = EVENTS.filter(({ at }) => at > NOW - 7 * DAY);
const TRACED = WEEK.at(-20);

const count = (events) => events.length;
const users = (events) => new Set(events.map(({ user }) => user)).size;
const errors = (events) => events.filter(({ isError }) => isError);
const midnight = ({ at }) => at - (at % DAY);
const by = (events, key, measure) => Object.fromEntries([...new Set(events.map(key))].map((name) => [name, measure(events.filter((it) => key(it) === name))]));
const byPlanAndDay = (measure) => by(WEEK, ({ plan }) => plan, (events) => by(events, midnight, measure));
const same = (found, expected, what) => check(isDeepStrictEqual(found, expected), `${what}: ${JSON.stringify(found)}, not ${JSON.stringify(expected)}`);

async function send(server) {
  const messages = EVENTS.map(({ at, token, isError, ...fields }) => ({
    type: "event", logger: "notes", timestamp: new Date(at * 1000).toISOString(), severity: isError ? 3 : 6, tokens: [token],
    payload: `line ${at}`, fields: at === TRACED.at ? { ...fields, trace_id: TRACE } : fields,
  }));
  const has = (table, rows) => server.until(`${rows} ${table}`, async () => (await server.sql(`select count(*) as n from ${table}`))[0].n === rows);
  // A socket's buffer holds this many.
  for (let sent = 0; sent < messages.length; sent += 100) {
    await server.send(...messages.slice(sent, sent + 100));
    await has("messages", Math.min(sent + 100, messages.length));
  }
  const counters = ["notes.saves:30|c|#plan:free", "notes.saves:10|c|#plan:pro", "notes.conflicts:6|c|#plan:free"];
  await server.datagrams(server.statsd, [counters.map((line) => `${line}|T${NOW - DAY}`).join("\n")]);
  await has("metrics", counters.length);
  const span = { traceId: TRACE, spanId: "00000000000000a1", name: "save note", startTimeUnixNano: `${TRACED.at}000000000`, endTimeUnixNano: `${TRACED.at}500000000` };
  const body = JSON.stringify({ resourceSpans: [{ scopeSpans: [{ spans: [span] }] }] });
  check((await fetch(`${server.otlp}/v1/traces`, { method: "POST", headers: { "content-type": "application/json" }, body })).ok, "the span is accepted");
}

/** Just enough of a mail server to collect the lines of its messages. */
async function startMail(lines) {
  const mail = createServer((socket) => {
    let isInMessage = false;
    socket.write("220 ready\r\n");
    createInterface({ input: socket, crlfDelay: Infinity }).on("error", () => socket.destroy()).on("line", (line) => {
      if (isInMessage && line !== ".") {
        lines.push(line);
      } else {
        isInMessage = line === "DATA";
        socket.write(isInMessage ? "354 go on\r\n" : "250 ok\r\n");
      }
    });
  }).listen(0, "127.0.0.1").unref();
  await once(mail, "listening");
  return mail;
}

/** Stands in for PagerDuty's Events API, and collects its events. */
async function startPager(events) {
  const pager = createHttpServer(async (request, response) => {
    events.push(await json(request));
    response.writeHead(202).end('{"status":"success"}');
  }).listen(0, "127.0.0.1").unref();
  await once(pager, "listening");
  return pager;
}

class Owner {
  constructor(page, server) {
    this.page = page;
    this.server = server;
  }

  async press(control) {
    await Promise.all([this.page.waitForEvent("load"), control.first().click()]);
    same(await this.page.locator(".fault").allTextContents(), [], `faults at ${this.page.url()}`);
  }

  async follow(...labels) {
    for (const label of labels) await this.press(this.page.locator(`a:text-is("${label}")`));
  }

  /** Sets controls by their names, and presses a button. */
  async submit(button, values) {
    same(await this.page.locator("[name=sql]").count(), 0, "boxes for SQL");
    for (const [name, value] of Object.entries(values)) {
      const control = this.page.locator(`main [name="${name}"]:not([type=hidden])`);
      if (await control.evaluate(({ tagName }) => tagName === "SELECT")) await control.selectOption(value);
      else await control.fill(value);
    }
    await this.press(this.page.locator(`main button:text-is("${button}")`));
  }

  /** Begins a new chart of the week. */
  async draw(values, kind = "measure") {
    await this.page.goto(`${this.server.base}/messages/chart?kind=${kind}&from=-7d&zone=utc`);
    await this.submit("Search", values);
  }

  /** The values other than 0 of each series, by time. */
  async series(within = "main") {
    const { names, values, times } = JSON.parse(await this.page.locator(`${within} figure`).first().getAttribute("data-chart"));
    return Object.fromEntries(names.map((name, at) => [name, Object.fromEntries(times.map((time, row) => [time, values[at][row]]).filter(([, value]) => value))]));
  }

  /** The name and the first number of each row of a table. */
  rows(table = "table.ranked") {
    return this.page.locator(`${table} tbody tr`).evaluateAll((all) => all.map(({ cells: [name, value] }) => [name.textContent, Number(value.title || value.textContent)]));
  }

  async number() {
    return Number(await this.page.locator(".big strong").getAttribute("title"));
  }

  async addPanel(dashboard = "Notes") {
    await this.page.getByRole("link", { name: "Add to dashboard" }).click();
    await this.press(this.page.getByRole("button", { name: dashboard, exact: true }));
  }
}

async function eventsAndUsers(owner) {
  const { page } = owner;
  await owner.follow("Chart");
  for (const [name, typed, offered] of [["by", "pl", "plan"], ["filter", "token:sh", "token:share"]]) {
    await page.locator(`main [name=${name}]`).fill(typed);
    await page.locator(`#completions option[value="${offered}"]`).waitFor({ state: "attached" });
  }
  await owner.submit("Search", { filter: "", by: "plan", every: "1d" });
  same(await owner.series(), byPlanAndDay(count), "1. events by plan over time");
  const day = midnight(WEEK.findLast(({ plan, at }) => plan === "pro" && at < NOW - 3 * DAY));
  await clickChart(page, "#result", day + DAY / 2, "pro");
  same(await page.locator("#rows tbody tr").count(), byPlanAndDay(count).pro[day], "the rows behind a bar");

  await owner.draw({ measure: "distinct", field: "user", every: "1d" });
  same(await owner.series(), { "distinct user": by(WEEK, midnight, users) }, "2. daily users");
  await owner.submit("Search", { by: "plan" });
  same(await owner.series(), byPlanAndDay(users), "3. daily users by plan");
  await owner.addPanel("New dashboard");
  await owner.submit("Save", { title: "Notes" });

  await owner.draw({ show: "number", previous: "true" });
  same([await owner.number(), (await page.locator(".previous").textContent()).split("was ")[1]], [WEEK.length, `${EVENTS.length - WEEK.length}`], "4. this week against last");
  await owner.submit("Search", { measure: "mean", field: "ms" });
  same(await owner.number(), WEEK.reduce((sum, { ms }) => sum + ms, 0) / WEEK.length, "5. average request time");
  await owner.addPanel();
}

async function listsAndDashboard(owner, browser) {
  const { page } = owner;
  await owner.draw({ measure: "p95", field: "ms", by: "route", show: "top" });
  const p95 = (events) => events.map(({ ms }) => ms).sort((one, two) => one - two)[Math.ceil((95 * events.length) / 100) - 1];
  same(Object.fromEntries(await owner.rows()), by(WEEK, ({ route }) => route, p95), "6. p95 by route");
  await owner.follow("Save as report");
  await owner.submit("Save", { title: "Slow routes" });
  await page.goto(page.url().split("?")[0]);
  same(Object.fromEntries(await owner.rows()), by(WEEK, ({ route }) => route, p95), "7. save and share");

  await owner.draw({ filter: "level:error", by: "customer", show: "top" });
  const ranked = Object.entries(by(errors(WEEK), ({ customer }) => customer, count)).sort(([a, n], [b, m]) => m - n || (a < b ? -1 : 1));
  const top = [...ranked.slice(0, 10), ["(other)", ranked.slice(10).reduce((sum, [, n]) => sum + n, 0)]];
  same(await owner.rows(), top, "8. top 10 customers by errors");
  await browser.judge(page, "chart-top");
  await owner.addPanel();

  await owner.draw({ step: "token:open", "step.2": "token:edit", "step.3": "token:share", within: "1h" }, "funnel");
  // A visit skips no step.
  const funnel = ["open", "edit", "share"].map((step) => [step, users(WEEK.filter(({ token }) => token === step))]);
  same(await owner.rows(), funnel, "9. funnel");
  await owner.addPanel();

  await page.goto(`${page.url().split("?")[0]}?zone=utc`);
  same([await page.locator(".panel").count(), await owner.series(), await owner.rows()], [4, byPlanAndDay(users), [...top, ...funnel]], "10. four panels");
  await browser.judge(page, "chart-dashboard");
}

async function counters(owner) {
  await owner.page.goto(`${owner.server.base}/series?from=-7d`);
  await owner.follow("notes.saves");
  await owner.page.locator("select[name=stat]").selectOption("count");
  await owner.page.locator("select[name=by]").selectOption("tag:plan");
  await owner.page.waitForURL(/by=tag/);
  same(await owner.rows("table.ends"), [["notes.saves free", 30], ["notes.saves pro", 10]], "11. a counter by tag");
  await owner.follow("notes.conflicts", "notes.conflicts in % of notes.saves");
  await owner.submit("Search", { show: "top" });
  same(await owner.rows(), [["free", 20], ["pro", 0]], "12. ratio of counters");
}

async function logs(owner) {
  const { page, server } = owner;
  await owner.follow("Logs");
  await page.locator(".facet > summary", { hasText: "customer" }).click();
  await owner.press(page.locator(".facet", { hasText: "customer" }).locator("a.column"));
  const file = await (await fetch(server.base + await page.locator("a:text-is('CSV')").getAttribute("href"))).text();
  same(file.trim().split("\n").map((line) => line.split(",")[3]), ["fields.customer", ...WEEK.map(({ customer }) => customer).reverse()], "13. CSV");

  await owner.press(page.locator("#rows tr", { hasText: `line ${TRACED.at}` }).locator("a.row"));
  same(await page.locator("#context td.payload").allInnerTexts(), WEEK.slice(-30, -9).map(({ at }) => `line ${at}`).reverse(), "14. lines around a line");
  await owner.follow("View trace", "Related messages");
  same(await page.locator("#rows td.payload").allInnerTexts(), [`line ${TRACED.at}`], "15. log, trace, log");

  await page.goto(`${server.base}/messages/compare?from=-7d`);
  await owner.submit("Compare", { filter: "level:error" });
  same(await page.locator("table.compare tbody tr:first-child > *").allTextContents(), ["build", "b7", "100 %", "0 %", "messages"], "16. what failures share");
}

async function alerts(owner, mailed, paged) {
  const { server } = owner;
  await owner.draw({ filter: "level:error", by: "plan" });
  await owner.follow("Alert on this");
  await owner.page.getByText("More settings").click();
  await owner.page.locator("[name='alert.also'][value=mail]").check();
  await owner.page.locator("[name='alert.also'][value=duty]").check();
  await server.send(...Array(3).fill({ type: "event", logger: "notes", severity: 3, fields: { plan: "team" } }));
  await server.until("the errors", async () => (await server.sql("select count(*) as n from messages"))[0].n === EVENTS.length + 3);
  await owner.submit("Save", { title: "Failures", "alert.threshold": "2", "alert.receiver": "chat" });
  const tells = (text) => /Failures: 3\b/.test(text) && text.includes("team");
  await server.until("17. alert to Slack", () => tells(JSON.stringify(server.notifications)));
  await server.until("18. alert by mail", () => tells(mailed.join("")));
  await server.until("the same alert to PagerDuty", () => tells(JSON.stringify(paged)));
}

export default async function tasks(browser, { binary }) {
  const mailed = [];
  const mail = await startMail(mailed);
  const receiver = `name = "mail"\ntype = "email"\nserver = "127.0.0.1:${mail.address().port}"\ntls = "none"\nfrom = "metlog@example.org"\nto = ["ann@example.org"]\n`;
  const paged = [];
  const pager = await startPager(paged);
  const duty = `name = "duty"\ntype = "pagerduty"\nrouting_key = "${"0".repeat(32)}"\nurl = "http://127.0.0.1:${pager.address().port}/v2/enqueue"\n`;
  const server = await Server.startWith(binary, [], `[[alert.receivers]]\n${receiver}[[alert.receivers]]\n${duty}`);
  try {
    await send(server);
    const owner = new Owner(await browser.open("/messages?from=-7d&zone=utc", { base: server.base }), server);
    await eventsAndUsers(owner);
    await listsAndDashboard(owner, browser);
    await counters(owner);
    await logs(owner);
    await alerts(owner, mailed, paged);
  } finally {
    await server.stop();
    mail.close();
    pager.close();
  }
}
