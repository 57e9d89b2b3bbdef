// A page's scope arrives wherever its links lead, and a range that a click has narrowed has a way back.
import { randomBytes } from "node:crypto";
import { check, clickChart, drag } from "../browser.mjs";
import { Server } from "../server.mjs";

const ZONE = "Asia/Tokyo";
const FRAME = `from=-3h&zone=${ZONE}`;
/** Every row outside the scope has this word, which no page within the scope may show. */
const STRAY = "stray";
/** The paths of the pages that have a scope. */
const SCOPED = /^\/(services|exceptions|incidents|messages|live|traces|series)(?!.*(export|cardinality))/;
/** The links whose purpose is to leave the scope, or to change the range or the zone: by selector, and by text. */
const LEAVING = ".when a, .narrowed a, .chip a, nav[aria-label=Environment] a, a.out, a[title^='Filter out']";
const WIDENING = ["Clear", "all", "All services", "All exceptions", "Related messages", "Messages of this span"];

const attributes = (all) => Object.entries(all).map(([key, stringValue]) => ({ key, value: { stringValue } }));
const nanos = (seconds) => `${seconds}000000000`;

/** Sends a failed request every five minutes, with its call, its error message and a counter. */
async function send(server, now, service, environment, word) {
  const resource = { attributes: attributes({ "service.name": service, "deployment.environment.name": environment, "service.version": word }) };
  const [spans, logRecords, dataPoints] = [[], [], []];
  for (let at = now - 3000; at < now; at += 300) {
    const [traceId, spanId, call] = [16, 8, 8].map((bytes) => randomBytes(bytes).toString("hex"));
    const times = { traceId, startTimeUnixNano: nanos(at), endTimeUnixNano: nanos(at + 1) };
    spans.push({ ...times, spanId, name: `GET /${word}`, kind: 2, status: { code: 2 } });
    spans.push({ ...times, spanId: call, parentSpanId: spanId, name: `get ${word}`, kind: 3, attributes: attributes({ "db.system": `${word}db` }) });
    logRecords.push({ timeUnixNano: nanos(at), traceId, spanId, severityNumber: 17, body: { stringValue: `${word} failed` }, attributes: attributes({ "exception.type": `${word}Error` }) });
    dataPoints.push({ startTimeUnixNano: nanos(at), timeUnixNano: nanos(at + 10), asInt: 1 });
  }

  const metrics = [{ name: `${word}.orders`, sum: { aggregationTemporality: 1, isMonotonic: true, dataPoints } }];
  const bodies = {
    traces: { resourceSpans: [{ resource, scopeSpans: [{ spans }] }] },
    logs: { resourceLogs: [{ resource, scopeLogs: [{ logRecords }] }] },
    metrics: { resourceMetrics: [{ resource, scopeMetrics: [{ metrics }] }] },
  };
  for (const [signal, body] of Object.entries(bodies)) {
    const response = await fetch(`${server.otlp}/v1/${signal}`, { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) });
    check(response.ok, `${signal} are accepted`);
  }
}

/** Fetches a view without drawing it. Returns its text, and the links that should keep the scope, its charts' among them. */
function read(page, address) {
  return page.evaluate(async ([address, leaving, widening]) => {
    const response = await fetch(address);
    const view = new DOMParser().parseFromString(await response.text(), "text/html");
    const kept = [...view.querySelectorAll("a[href^='/']")].filter((link) => !link.matches(leaving) && !widening.includes(link.textContent));
    const ofSeries = [...view.querySelectorAll("figure[data-chart]")].flatMap(({ dataset }) => JSON.parse(dataset.chart).links ?? []);

    const isShown = response.ok && !view.querySelector("main .fault:not([hidden])");
    return { isShown, text: view.querySelector("main").textContent, links: [...kept.map((link) => link.getAttribute("href")), ...ofSeries] };
  }, [address, LEAVING, WIDENING]);
}

/** Says what an address lacks of the scope. */
function lacking({ pathname, searchParams: given }) {
  if (given.get("zone") !== ZONE) return "the zone";
  // A form for an alert has a range of its own.
  if (given.get("from") !== "-3h" && given.get("back-to") !== "-3h..now" && !pathname.endsWith("/new")) return "the range, or the way back to it";
  if (!SCOPED.test(pathname)) return "";

  const search = ["base", "filter", "find"].map((key) => given.get(key)).join(" ");
  if (given.get("environment") !== "production" && !/\.env=production\b/.test(search)) return "the environment";
  const isListOfServices = pathname === "/services" && !given.has("service");
  return given.get("service") === "cart" || /\bservice=cart\b/.test(search) || isListOfServices ? "" : "the service";
}

/** Checks every link of each view that the start leads to, and opens one link of each shape. */
async function crawl(page, start) {
  const shapeOf = ({ pathname, searchParams }) => `${pathname.replace(/[0-9a-f]{16,}/, "ID")} ${searchParams.has("service")} ${searchParams.get("results")}`;
  const waiting = [new URL(start)];
  const seen = new Set(waiting.map(shapeOf));
  const faults = new Set();

  for (const here of waiting) {
    const { isShown, text, links } = await read(page, here.href);
    check(isShown, `${here} is shown`);
    // The list is where another service is chosen, and a line's neighbours are those of its process.
    if (here.pathname === "/services" && !here.searchParams.has("service")) continue;
    if (text.includes(STRAY) && here.pathname !== "/messages/row") faults.add(`${here} shows rows outside the scope`);

    for (const link of links.map((link) => new URL(link, here))) {
      if (lacking(link)) faults.add(`${here.pathname} has a link without ${lacking(link)}: ${decodeURIComponent(link.pathname + link.search).slice(0, 200)}`);
      if (lacking(link) || !SCOPED.test(link.pathname) || seen.has(shapeOf(link))) continue;
      seen.add(shapeOf(link));
      waiting.push(link);
    }
  }

  check(faults.size === 0, [...faults].join("\n      "));
  return new Set(waiting.map(({ pathname }) => pathname));
}

async function follow(page, link) {
  await Promise.all([page.waitForEvent("load"), link.click()]);
}

/** The scope is written as people type it, and means the same when they send it. */
async function readScope(page, start) {
  await page.goto(start);
  for (const [view, box] of [["Logs", "#filter"], ["Metrics", "#find"], ["Traces", "#filter"]]) {
    await follow(page, page.locator("nav[aria-label=Views]").getByRole("link", { name: view }));
    check(await page.locator(box).inputValue() === "service:cart env:production", `${view} has ${await page.locator(box).inputValue()}`);
  }

  await page.locator("#filter").fill("env:production service:cart error:true");
  await Promise.all([page.waitForEvent("load"), page.locator("#filter").press("Enter")]);
  for (const tab of ["Operations", "Map", "Live", "Search"]) {
    await follow(page, page.locator("nav[aria-label=Traces]").getByRole("link", { name: tab }));
    check(await page.locator("#filter").inputValue() === "service:cart env:production error:true", `${tab} has ${await page.locator("#filter").inputValue()}`);
  }
  check(await page.locator("#results tbody tr").count() === 10, "the search finds the scope's traces");
}

async function narrowAndReturn(browser, page, start, now) {
  await page.goto(start);
  check(await page.locator(".narrowed").count() === 0, "a range that the user chose needs no way back");
  await clickChart(page, "#error-messages", now - 1500, 0.5);
  check((await page.locator(".narrowed").innerText()).startsWith("Time range narrowed"), "a click's range is shown");
  await browser.judge(page, "scope-narrowed");

  await Promise.all([page.waitForEvent("load"), drag(page, "#over-time", 0.2, 0.8)]);
  await follow(page, page.locator("nav[aria-label=Views]").getByRole("link", { name: "Exceptions" }));
  await follow(page, page.getByRole("link", { name: "Back to Last 3 hours" }));
  check(await page.locator(".picker summary").innerText() === "Last 3 hours" && await page.locator(".narrowed").count() === 0, "one step undoes all clicks");
  check((await page.locator(".chip code").allInnerTexts()).join(" ") === "service:cart env:production", "and keeps the rest of the scope");
  check(await page.locator("table.exceptions tbody tr").count() === 1, "whose exception is listed");
}

export default async function scope(browser, shared) {
  const server = await Server.startWith(shared.binary, [], "", { hasReceivers: false });
  try {
    const now = Math.floor(Date.now() / 1000) - 60;
    await send(server, now, "cart", "production", "own");
    await send(server, now, "cart", "staging", STRAY);
    await send(server, now, "mail", "production", STRAY);
    await server.until("the metrics", async () => (await server.sql("select count(*) as n from metrics where name like '%.orders'"))[0].n === 30);

    const start = `${server.base}/services?service=cart&environment=production&${FRAME}`;
    const page = await browser.open("/alerts", { base: server.base });
    const reached = await crawl(page, start);
    const views = "incidents exceptions/one messages/row messages/chart messages/compare messages/patterns live series/chart traces/services traces/map traces/compare traces/live";
    check(views.split(" ").every((view) => reached.has(`/${view}`)), `the crawler reaches every view: ${[...reached]}`);

    await readScope(page, start);
    await narrowAndReturn(browser, page, start, now);
    await page.close();
  } finally {
    await server.stop();
  }
}
