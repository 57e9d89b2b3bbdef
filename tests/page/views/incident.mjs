// The way through an incident: from a bar to its rows, a line's context, stack traces, and a trace with its logs.
import { writeFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { check, clickChart } from "../browser.mjs";

const TRACE = "5b8efff798038103d269b633813fc60c";
const [ROOT, QUERY] = ["00000000000000a1", "00000000000000a2"];
const FRAMES = Array.from({ length: 40 }, (_, n) => `  File "/srv/notes/layer${n}.py", line ${n}, in call\n    return inner(request)`);
const STACK = ["Traceback (most recent call last):", ...FRAMES, "RuntimeError: Database <b>Timeout</b> after 30s"].join("\n");

/** An hour before the demo's history, in seconds. */
const HOUR = (Math.floor(Date.now() / 3_600_000) - 100) * 3600;
const SPIKE = HOUR + 26 * 60;
const iso = (seconds) => new Date(seconds * 1000).toISOString();
const range = (from, to) => `from=${iso(from)}&to=${iso(to)}`;
const WHOLE = range(HOUR, HOUR + 3600);
const nanos = (seconds) => `${Math.round(seconds * 1000)}000000`;
const text = (key, stringValue) => ({ key, value: { stringValue } });
const same = (found, expected, what) => check(JSON.stringify(found) === JSON.stringify(expected), `${what}: ${JSON.stringify(found)}`);

async function send(server) {
  const line = (at, logger, severity, payload, more = {}) => ({ timestamp: iso(at), type: severity === 3 ? "error" : "log", logger, severity, payload, metlog_hostname: "notes-1", metlog_pid: 7, ...more });
  const fields = { "exception.type": "RuntimeError", "exception.message": "Database Timeout after 30s", "exception.stacktrace": STACK };
  await server.send(
    ...Array.from({ length: 70 }, (_, n) => line(SPIKE - 100 + n, "werkzeug", 6, `\u001b[35m\u001b[1mGET /notes/${n}\u001b[0m 200`)),
    line(SPIKE + 0.5, "__main__", 4, "connection pool exhausted", { fields: { trace_id: TRACE, span_id: QUERY } }),
    line(SPIKE + 0.6, "app", 4, "from another process", { metlog_pid: 8 }),
    line(SPIKE + 1, "app", 3, "Exception on /notes", { fields: { ...fields, traceId: TRACE } }),
    ...Array.from({ length: 29 }, (_, n) => line(SPIKE + 2, "app", 3, `failure ${n}`)),
    line(HOUR + 34 * 60, "app", 3, STACK),
  );
  const post = async (path, body) => check((await fetch(server.otlp + path, { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body) })).ok, `${path} is accepted`);
  const span = (spanId, name, more) => ({ traceId: TRACE, spanId, name, startTimeUnixNano: nanos(SPIKE), endTimeUnixNano: nanos(SPIKE + 1.2), status: { code: 2, message: "HTTP 500" }, ...more });
  const events = [{ timeUnixNano: nanos(SPIKE + 0.9), name: "exception", attributes: Object.entries(fields).map(([key, value]) => text(key, value)) }];
  const spans = [span(ROOT, "GET /notes", { kind: 2 }), span(QUERY, "select", { kind: 3, parentSpanId: ROOT, events })];
  await post("/v1/traces", { resourceSpans: [{ resource: { attributes: [text("service.name", "shop.notes")] }, scopeSpans: [{ spans }] }] });
  // Windows of 10 s, which count 1, 2, 4 and so on, so that a sum tells which were included.
  const dataPoints = [0, 1, 2, 3, 4].map((n) => ({ startTimeUnixNano: nanos(SPIKE + 10 * n), timeUnixNano: nanos(SPIKE + 10 * n + 10), asInt: 2 ** n }));
  const samples = dataPoints.map(({ asInt, ...times }) => ({ ...times, count: asInt, sum: asInt, explicitBounds: [2], bucketCounts: [asInt, 0] }));
  const timer = { name: "notes.time", histogram: { aggregationTemporality: 1, dataPoints: samples } };
  await post("/v1/metrics", { resourceMetrics: [{ scopeMetrics: [{ metrics: [{ name: "notes.requests", sum: { aggregationTemporality: 1, isMonotonic: true, dataPoints } }, timer] }] }] });
  await server.until("the incident's messages", async () => (await server.sql("select count(*) as n from messages where hostname = 'notes-1'"))[0].n === 103);
}

const rows = (page, part = "#rows") => page.locator(`${part} tbody td.payload`).allInnerTexts();
const colours = (page) => page.locator(".legend li").evaluateAll((items) => Object.fromEntries(items.map((item) => [item.textContent, getComputedStyle(item, "::before").backgroundColor])));

/** The widths of the bars at the foot of a chart, in seconds. */
const barSeconds = (page, part) => page.locator(`${part} figure`).evaluate(({ metlogPlot: plot }) => {
  const { left, top, width, height } = plot.bbox;
  const pixels = plot.ctx.getImageData(left, top + height - 3, width, 1).data;
  const isRed = Array.from({ length: width }, (_, x) => (pixels[4 * x] > pixels[4 * x + 1] + 80 ? "#" : " "));
  return isRed.join("").match(/#+/g).map((bar) => (bar.length * (plot.scales.x.max - plot.scales.x.min)) / width);
});

async function messages(browser, server) {
  const page = await browser.open(`/?from=${HOUR * 1000}&to=${(HOUR + 3600) * 1000}`);
  same(await page.locator(".picker summary").textContent(), [HOUR, HOUR + 3600].map((at) => iso(at).slice(0, 19).replace("T", " ")).join(" to "), "milliseconds are shown as times");
  const red = (await colours(page)).error;
  await clickChart(page, "#messages-over-time", SPIKE + 50, 10);
  same([(await rows(page)).length, await page.locator("#filter").inputValue()], [30, "severity=3"], "a part of a bar leads to its rows");
  await page.goto(`${page.url()}&by=type`);
  same((await colours(page)).error, red, "errors keep their colour");
  await page.goto(`${server.base}/messages?${WHOLE}&by=severity`);
  const bySeverity = await colours(page);
  same(bySeverity.error, red, "the severity has that colour too");
  check((await rows(page))[0].includes("RuntimeError: Database <b>Timeout</b>"), "a traceback's row shows its end");
  check((await page.locator("#rows tbody tr").first().boundingBox()).height < 36, "a traceback's row has one line");
  check((await rows(page)).includes("GET /notes/69 200"), "colour codes are dropped");
  await browser.judge(page, "incident-messages");
  await clickChart(page, "#over-time", SPIKE + 10, 31);
  same(await rows(page), ["from another process", "connection pool exhausted"], "the warnings above the errors");
  same((await colours(page)).warning, bySeverity.warning, "warnings keep their colour");

  await page.goto(`${server.base}/messages?${WHOLE}&filter=type%3Derror`);
  const withException = page.locator("#rows tr", { hasText: "RuntimeError: Database Timeout after 30s" });
  check((await withException.boundingBox()).height < 36, "a row with an exception has one line");
  await withException.locator("a.row").click();
  await page.locator("#context tr.this").waitFor();
  const stack = await page.locator("#message .lines-of-text").last().innerText();
  check(stack.endsWith(STACK.split("\n").slice(-3).join("\n")) && !stack.includes("layer20"), `a stack trace shows its end: ${stack}`);
  const context = await rows(page, "#context");
  same([context.length, context[11], context.includes("from another process")], [21, "connection pool exhausted", false], "context is the process");
  await browser.judge(page, "incident-message");
  for (const [side, count] of [["older", 71], ["older", 82], ["newer", 102]]) {
    await Promise.all([page.waitForEvent("load"), page.getByRole("link", { name: `Show ${side} messages` }).click()]);
    same((await rows(page, "#context")).length, count, `${side} context`);
  }
  check((await page.locator("#context").textContent()).includes("No older messages"), "the end of the context is said");
  await page.getByRole("link", { name: "View trace" }).click();
  await page.locator("ol.waterfall").waitFor();
  return page;
}

async function trace(browser, page) {
  check((await page.locator(".trace-head").textContent()).includes("2 spans · 1 service ·"), "one service");
  const lines = (span) => page.locator(`#span-${span} .lines .text`).allInnerTexts();
  same(await lines(QUERY), ["connection pool exhausted", "RuntimeError: Database Timeout after 30s"], "a span's message and exception");
  same(await lines(ROOT), ["Exception on /notes RuntimeError: Database Timeout after 30s", "HTTP 500"], "a message without a span is at the root");
  await page.locator(`#span-${QUERY} .lines > li > details > summary`).last().click();
  check((await page.locator(`#span-${QUERY} .lines`).innerText()).includes("layer39.py"), "an exception opens its stack trace");
  await browser.judge(page, "incident-trace");
  await page.getByRole("link", { name: "Related messages" }).click();
  await page.waitForURL(/\/messages\?/);
  same((await rows(page)).length, 2, "the trace's messages, under both keys");
}

async function reports(browser, server) {
  const page = await browser.open(`/messages/chart?${WHOLE}&filter=type%3Derror`);
  const sql = new URL(await page.getByRole("link", { name: "Show SQL" }).getAttribute("href"), server.base).searchParams.get("sql");
  const report = (query, chart) => writeFileSync(join(server.reports, "spike.toml"), `title = "Spike"\nsql = '''${query}'''\n[chart]\n${chart}`);
  try {
    report(sql.replace('as "count"', "as errors"), 'type = "columns"\ntime = "time"\nvalues = ["errors"]');
    await page.goto(`${server.base}/reports/spike?${WHOLE}`);
    const widths = await barSeconds(page, "#result");
    check(widths.length === 2 && widths.every((seconds) => seconds > 45 && seconds <= 60), `bars are one minute wide: ${widths}`);
    await browser.judge(page, "incident-report");
    await clickChart(page, "#result", SPIKE + 40, 5);
    same((await rows(page)).length, 30, "a report's bar leads to its messages");
    await browser.judge(page, "incident-report-rows");
  } finally {
    rmSync(join(server.reports, "spike.toml"));
  }
  await page.goto(`${server.base}/reports/type-and-severity?${WHOLE}`);
  await page.locator("table.heat").getByRole("link", { name: "2", exact: true }).click();
  await page.waitForURL(/where=/);
  same(await rows(page), ["from another process", "connection pool exhausted"], "a cell of a heat map");
  await page.goto(`${server.base}/reports/volume-by-logger?${WHOLE}`);
  await page.locator("table.bars").getByRole("link", { name: "werkzeug" }).click();
  await page.waitForURL(/where=/);
  same((await rows(page)).length, 70, "a horizontal bar");
}

async function others(browser, server) {
  const page = await browser.open(`/series?name=notes.requests&stat=count&every=60&${range(SPIKE + 14, SPIKE + 34.2)}`);
  const values = () => page.locator("#chart figure").evaluate(({ metlogPlot }) => metlogPlot.data[1]);
  same(await values(), [2 + 4 + 8], "a range has the windows that it overlaps");
  await page.goto(page.url().replace("stat=count", "stat=rate"));
  same(await values(), [14 / 30], "and its rate is over their length");
  await page.goto(`${server.base}/series?name=notes.requests&stat=count&every=10&${range(SPIKE + 10, SPIKE + 40)}`);
  same(await values(), [2, 4, 8], "but not those that it only touches");
  await page.locator("#chart .numbers summary").click();
  await page.locator("#chart .numbers").getByRole("link", { name: "4", exact: true }).press("Enter");
  await page.locator("#result .sum").waitFor();
  same(await page.locator("#result tbody tr:not(.progress) td:nth-child(6)").allTextContents(), ["4.0"], "a number in a chart's table leads to its window");

  for (const report of ["request-time", "slowest-names"]) {
    await page.goto(`${server.base}/reports/${report}?${range(SPIKE + 10, SPIKE + 34.2)}`);
    same(await page.locator("#result > .scroll td").last().textContent(), "14", `${report} has the windows that its range overlaps`);
  }

  await page.goto(`${server.base}/traces/services?${WHOLE}`);
  await clickChart(page, "#error-rate", SPIKE, 100);
  same(await page.locator("#results tbody td a").allTextContents(), ["GET /notes"], "the spans behind an error rate");

  await page.goto(`${server.base}/mesh/pair?source=eu-1-a2&target=eu-2-b1&from=-15m`);
  const bucket = (Math.floor(Date.now() / 30_000) - 10) * 30;
  await clickChart(page, "#p99-rtt", bucket, 1);
  await page.locator("#result .sum").waitFor();
  same(await page.locator("#result .rows tbody tr:not(.progress)").count(), 1, "the ping behind a point");
}

export default async function incident(browser, server) {
  await send(server);
  await trace(browser, await messages(browser, server));
  await reports(browser, server);
  await others(browser, server);
}
