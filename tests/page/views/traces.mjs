// Traces: search, the waterfall by mouse and keyboard, other ways to look at a trace, services, files.
import { check } from "../browser.mjs";
import { HOSTILE } from "../server.mjs";

const text = (key, stringValue) => ({ key, value: { stringValue } });
const hex = (number, digits) => number.toString(16).padStart(digits, "0");

/** A shop that calls a bank; each third call of the bank fails. Names and values that would do something are among it. */
function spans(now) {
  const of = { shop: [], bank: [], [HOSTILE.script]: [] };
  const nanos = (millis) => `${Math.round(millis)}000000`;
  for (let trace = 1; trace <= 30; trace += 1) {
    const at = now - trace * 20_000;
    const add = (service, id, parent, name, from, takes, more = {}) => of[service].push({
      traceId: hex(trace, 32), spanId: hex(id, 16), ...(parent ? { parentSpanId: hex(parent, 16) } : {}), name, kind: 2,
      startTimeUnixNano: nanos(at + from), endTimeUnixNano: nanos(at + from + takes), attributes: [text("http.route", `/${trace % 3}`)], ...more,
    });
    add("shop", 1, 0, "checkout", 0, 100 + trace * 10);
    add("bank", 2, 1, "pay", 5, 60, trace % 3 ? {} : { status: { code: 2, message: "no money" } });
    add("bank", 3, 2, "book", 10, 40);
    add("shop", 4, 1, "mail", 70, 20);
    if (trace === 1) {
      add(HOSTILE.script, 5, 4, HOSTILE.image, 75, 5, {
        status: { code: 2, message: HOSTILE.formula },
        attributes: Object.entries(HOSTILE).map(([key, value]) => text(`${key}${value}`, value)),
        events: [{ timeUnixNano: nanos(at + 76), name: HOSTILE.image, attributes: [text(HOSTILE.script, HOSTILE.bidi)] }],
      });
    }
  }
  const resource = (name) => ({ attributes: [text("service.name", name), text("host.name", HOSTILE.attribute)] });
  return { resourceSpans: Object.entries(of).map(([name, spans]) => ({ resource: resource(name), scopeSpans: [{ spans }] })) };
}

export default async function traces(browser, server) {
  const sent = await fetch(`${server.otlp}/v1/traces`, { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(spans(Date.now())) });
  check(sent.ok, "spans are taken");
  await server.until("the spans in SQL", async () => (await server.sql("select count(*) as n from spans where service not like 'shop.%'"))[0].n >= 121);

  // The demo sends traces too, of other services.
  const page = await browser.open("/traces?filter=service%3Dshop");
  const rows = page.locator("#results tbody tr");
  await rows.nth(29).waitFor();
  check(await page.locator("main figure").count() === 2 && await rows.locator(".badge.bad").count() === 11, "two plots, and errors are seen");
  const { values, range } = JSON.parse(await page.locator("#matching-spans figure").first().getAttribute("data-chart"));
  check(values[0].reduce((sum, value) => sum + value) === 60 && range[1] - range[0] > 3599, "the chart has the whole hour, and two spans of each trace");
  await browser.judge(page, "traces-search");
  await page.locator("th a", { hasText: "duration" }).click();
  await page.waitForURL(/sort=longest/);
  check(/400 ms/.test(await rows.first().textContent()), "the longest of all comes first");
  await page.goto(`${server.base}/traces?service=shop&min=100ms&tracemin=300ms`);
  check(await page.locator("#filter").inputValue() === "duration_nanos>=100000000 trace.duration>=300ms", "the query bar has the durations of an address");
  await page.locator("#filter").fill("trace.duration>295ms trace.duration<355ms duration>100ms");
  await Promise.all([page.waitForEvent("load"), page.locator("#filter").press("Enter")]);
  check(await rows.count() === 6, "traces of 300 to 350 ms");
  const charted = JSON.parse(await page.locator("#matching-traces figure").first().getAttribute("data-chart"));
  check(charted.values[0].reduce((sum, value) => sum + value) === 6, "the chart counts those traces");
  await page.goto(`${server.base}/traces`);
  await page.locator("#filter").fill("service=bank and status=error");
  await page.locator("#search select[name=results]").selectOption("spans");
  await page.waitForURL(/results=spans/);
  check(await rows.count() === 10, "spans that failed");
  await page.evaluate(() => localStorage.setItem("traces.saved", JSON.stringify([{ name: "bank", search: "service=bank" }])));
  await page.reload();
  check(await page.locator(".saved li a").getAttribute("href") === `${server.base}/traces?service=bank`, "a search in the browser's storage is listed");
  await page.getByTitle("Forget bank").click();
  await page.keyboard.press("/");
  check(await page.evaluate(() => document.activeElement.id) === "filter", "a slash leads to the search box");
  await page.locator("#filter").fill("servce=bank");
  await page.locator("#query button").click();
  await page.locator(".fault", { hasText: "servce" }).waitFor();

  const trace = await browser.open("/traces/1");
  const spansShown = trace.locator("ol.waterfall > li");
  check(await spansShown.count() === 5, "each span has a row");
  check(await trace.locator(".critical").count() > 3, "the critical path is marked");
  await trace.keyboard.press("j");
  await trace.keyboard.press("j");
  await trace.keyboard.press("Enter");
  await trace.locator("ol.waterfall details[open] .detail").waitFor();
  await browser.judge(trace, "traces-waterfall");
  const small = await trace.locator("svg.minimap").boundingBox();
  const wide = await trace.locator(".bar-track .span-bar").count();
  await trace.mouse.move(small.x + small.width * 0.7, small.y + 20);
  await trace.mouse.down();
  await trace.mouse.move(small.x + small.width * 0.9, small.y + 30, { steps: 4 });
  await trace.mouse.up();
  await trace.waitForURL(/zoom=\d+-\d+/);
  check(await trace.locator(".bar-track .span-bar").count() < wide, "bars of other times are gone");
  await browser.judge(trace, "traces-zoomed");
  await trace.locator(".ruler a", { hasText: "Reset zoom" }).click();
  await trace.locator(".bar-track .span-bar").nth(wide - 1).waitFor();
  await trace.locator("a.fold").first().click();
  await trace.waitForURL(/closed=/);
  check(await spansShown.count() === 1, "what is below a span can be hidden");
  await trace.keyboard.press("j");
  await trace.keyboard.press("l");
  await spansShown.nth(4).waitFor();
  const hostile = await browser.open("/traces/1?span=0000000000000005");
  await hostile.locator("details[open] .detail").waitFor();
  await browser.judge(hostile, "traces-hostile");
  const csv = await (await fetch(`${server.base}/traces/1/export?format=csv`)).text();
  check(csv.includes("'=HYPERLINK") && !/(^|,)"?=HYPERLINK/m.test(csv), "no formula in CSV");
  for (const way of ["flame", "statistics", "calls", "graph"]) {
    const other = await browser.open(`/traces/1?way=${way}`);
    check(await other.locator(".fault").count() === 0, `${way} is shown`);
    await browser.judge(other, `traces-${way}`);
  }
  for (const [path, shown] of [["/traces/services?service=shop", "#operations tbody tr"], ["/traces/map", "svg.map .node"], ["/traces/compare?filter=status%3Derror", "table.compare tbody tr"], ["/traces/live", "#as-they-arrive tbody tr"]]) {
    const other = await browser.open(path);
    await other.locator(shown).first().waitFor();
    await browser.judge(other, path.replace(/\?.*/, "").slice(1).replace("/", "-"));
  }
  check((await (await fetch(`${server.base}/traces/77`)).status) === 404, "a trace that is not there");
  for (const format of ["jaeger", "otlp", "csv", "parquet"]) check((await fetch(`${server.base}/traces/1/export?format=${format}`)).ok, `a file of ${format}`);

  await comparison(browser);
  await upload(browser, server);
}

/** Two traces are compared from the list, and from a trace's page. On a phone, the durations stay in sight. */
async function comparison(browser) {
  const page = await browser.open("/traces?filter=service%3Dshop");
  const ticks = page.locator("#results input[name=trace]");
  await ticks.nth(0).check();
  await ticks.nth(2).check();
  check(await durationsFitPhone(page), "the list's durations are in sight on a phone");
  await page.getByRole("button", { name: "Compare two ticked traces" }).click();
  await page.locator("table.diff").waitFor();
  check(/4 spans in both, 1 only in A, 0 only in B/.test(await page.locator("#span-by-span").textContent()), "spans are paired");
  check(await page.locator("table.diff .slower").first().textContent() === "+20 ms", "the root's change is shown");
  await page.locator("table.diff summary").first().click();
  check(await durationsFitPhone(page), "the compared durations are in sight on a phone");
  await browser.judge(page, "traces-diff");

  await page.locator("table.diff td.n a").first().click();
  await page.getByRole("link", { name: "Compare with another trace" }).click();
  await page.locator("#stored-traces-of-the-same-operation td.action a").first().waitFor();
  await browser.judge(page, "traces-choice");
  await page.locator("#stored-traces-of-the-same-operation td.action a").first().click();
  await page.locator("table.diff").waitFor();
}

async function durationsFitPhone(page) {
  const before = page.viewportSize();
  await page.setViewportSize({ width: 390, height: 800 });
  const fit = await page.locator("table.spans").evaluate((table) => {
    const edge = table.parentElement.getBoundingClientRect().right + 1;
    const cells = [...table.querySelectorAll("td.n")];
    return cells.length > 0 && cells.every((cell) => cell.getBoundingClientRect().right <= edge);
  });
  await page.setViewportSize(before);
  return fit;
}

/** A chosen file, and pasted text, get the pages of stored traces, at addresses that last. */
async function upload(browser, server) {
  const saved = async (path) => (await fetch(`${server.base}${path}`)).text();
  const page = await browser.open("/traces");
  await page.locator("details summary", { hasText: "Open a trace file" }).click();
  const buffer = Buffer.from(await saved("/traces/export?service=shop&format=jaeger"));
  await page.locator("form[data-upload] input[type=file]").setInputFiles({ name: `${HOSTILE.image}.json`, mimeType: "application/json", buffer });
  await page.waitForURL(/upload/);
  check(await page.locator("#results tbody tr").count() === 30, "all traces of the file are listed");
  await browser.judge(page, "traces-upload");

  await page.locator("#results td.name a").last().click();
  await page.locator("a.reload").click();
  await page.locator("a.permalink").click();
  await page.waitForURL(/upload\..*from=/);
  check(await page.locator("ol.waterfall > li").count() === 5, "an uploaded trace survives Refresh and Permalink");
  await page.keyboard.press("j");
  await page.keyboard.press("h");
  await page.waitForURL(/closed=/);
  check(await page.locator("ol.waterfall > li").count() === 1, "its keys fold spans");

  await page.getByRole("link", { name: "Compare with another trace" }).click();
  await page.getByLabel("Trace as JSON").fill(await saved("/traces/2/export?format=otlp"));
  await page.getByRole("button", { name: "Open", exact: true }).click();
  await page.locator("table.diff").waitFor();
  check(await page.locator("table.diff tbody tr").count() === 5, "a trace of a file is compared with a pasted one");
}
