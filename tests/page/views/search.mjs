// The search boxes: what people type, what URLs keep meaning, hints, and why a result is empty.
import { check } from "../browser.mjs";

const TRACE = "7d3a9c51e2b84f06a1c5d8e97b20f463";
const REQUEST = "550e8400-e29b-41d4-a716-446655440000";

async function sendIncident(server) {
  const note = (logger, payload, more) => ({ type: "incident", logger, payload, ...more });
  const exception = { "exception.type": "RuntimeError", "exception.message": "Database Timeout after 30s" };
  await server.send(
    note("notes.main", "GET /notes/1", { fields: { user: "u3", trace_id: TRACE, "http.x-request-id": REQUEST } }),
    note("notes.main", "GET /notes/2 tenant=t9", { fields: { user: "u4" } }),
    note("notes.main", "connection Pool exhausted", { severity: 4, fields: { trace_id: TRACE } }),
    note("notes.main", "threadpool started"),
    note("notes.app", "Exception on /notes/1", { severity: 3, fields: { ...exception, trace_id: TRACE } }),
    note("other", `retrying ${REQUEST}`),
    ...[1, 2].map((days) => note("other", "certificate renewed", { timestamp: new Date(Date.now() - days * 3 * 86_400_000).toISOString() })),
  );
  const start = BigInt(Date.now()) * 1_000_000n;
  const attributes = (all) => Object.entries(all).map(([key, stringValue]) => ({ key, value: { stringValue } }));
  const span = {
    traceId: TRACE, spanId: "00f067aa0ba902b7", name: "GET /notes", startTimeUnixNano: String(start - 1_000_000n), endTimeUnixNano: String(start),
    attributes: attributes({ "request.id": REQUEST }), events: [{ name: "exception", timeUnixNano: String(start), attributes: attributes(exception) }],
  };
  const body = JSON.stringify({ resourceSpans: [{ resource: { attributes: attributes({ "service.name": "notes" }) }, scopeSpans: [{ spans: [span] }] }] });
  await fetch(`${server.otlp}/v1/traces`, { method: "POST", headers: { "content-type": "application/json" }, body });
  const count = async (rows) => (await server.sql(`select count(*) as n from ${rows}`))[0].n;
  await server.until("the incident", async () => (await count("messages where type = 'incident'")) === 8 && (await count(`spans where trace_id = '${TRACE}'`)) === 1);
}

/** Types into a box, and returns what the box shows afterwards. */
async function type(page, text, box = "main input[name=filter]:not([type=hidden])") {
  await page.locator(box).fill(text);
  await Promise.all([page.waitForEvent("load"), page.locator(box).press("Enter")]);
  return page.locator(box).inputValue();
}

async function follow(page, link) {
  await Promise.all([page.waitForEvent("load"), link.click()]);
}

function same(found, expected, what) {
  check(JSON.stringify(found) === JSON.stringify(expected), `${what}: ${JSON.stringify(found)}, not ${JSON.stringify(expected)}`);
}

export default async function search(browser, server) {
  await sendIncident(server);
  const page = await browser.open("/messages?filter=type%3Dincident");
  const rows = () => page.locator("#rows tbody tr").count();
  const elsewhere = () => page.locator(".elsewhere a").allTextContents();
  // A page leaves out what it cannot count within its time, which happens on a busy machine. A reload counts again.
  const suggests = async (expected, what) => {
    for (let left = 4; left > 0 && JSON.stringify(await elsewhere()) !== JSON.stringify(expected); left -= 1) await page.reload();
    same(await elsewhere(), expected, what);
  };
  const open = (path, filter) => page.goto(`${server.base}${path}?filter=${encodeURIComponent(filter)}`);

  for (const [typed, written, count] of [
    ["RuntimeError logger=notes.app", "anywhere=RuntimeError logger=notes.app", 1],
    ["\"database timeout\" type:incident", "anywhere=\"database timeout\" type=incident", 1],
    [TRACE, `anywhere=${TRACE} or any_field=${TRACE}`, 3],
    [REQUEST, `anywhere=${REQUEST} or any_field=${REQUEST}`, 2],
    ["logger=notes.main -pool", "logger=notes.main not anywhere=pool", 2],
    ["logger=notes.main !pool", "logger=notes.main not anywhere=pool", 2],
    ["user:u3 type=incident", "field.user=u3 type=incident", 1],
    ["user=u3 type=incident", "field.user=u3 type=incident", 1],
    ["logger=note*", "logger~\"^note\"", 5],
    ["pool* type=incident", "anywhere~\"\\bpool\" type=incident", 1],
  ]) {
    same([await type(page, typed), await rows()], [typed, count], typed);
    same([...new URL(page.url()).searchParams], [["filter", written], ["zone", "utc"], ["as", typed]], "the URL");
    same(await elsewhere(), [], "suggestions beside rows");
  }
  same(await page.locator("#rows mark").allTextContents(), ["Pool"], "the highlighted text");
  for (const [typed, expected] of [["a tenan", []], ["a x-req", ["a http.x-request-id:"]], ["logger:(other OR notes.a", ["logger:(other OR notes.app"]]]) {
    const answered = page.waitForResponse(/completions/);
    await page.locator("#filter").fill(typed);
    await answered;
    await page.waitForFunction((wanted) => [...document.querySelector("#filter").list.options].map(({ value }) => value).join() === wanted, expected.join());
  }
  await page.getByText("Filter syntax").click();
  await browser.judge(page, "search");

  await type(page, "U4 type=incident");
  same(await page.locator("#rows .pair:has(mark)").allTextContents(), ["user=u4"], "the field that matched");
  await browser.judge(page, "search-field");

  // A bookmark keeps its result, and says what else would find something.
  await open("/messages", "POOL type=incident");
  same(await rows(), 0, "another case");
  await suggests(["2 messages in another case"], "another case");
  await browser.judge(page, "search-empty");
  await follow(page, page.locator(".elsewhere a"));
  same(await rows(), 2, "the rows in another case");
  await open("/messages/patterns", "logger=notes.main -pool");
  await suggests(["2 messages if this is typed into the box"], "a negation in a URL");
  await open("/messages", "user=u3");
  same(await page.locator(".hint a").textContent(), "field.user=u3", "a field without its prefix");

  for (const [typed, suggestion, count] of [
    ["certificate renewed", "2 messages outside this range", 2],
    ["tenant=t9", "1 message with this in the text", 1],
    ["text:u4 type=incident", "1 message with this in a field", 1],
    ["logger=NOTES.APP", "1 message in another case", 1],
  ]) {
    await open("/messages", "type=incident");
    await type(page, typed);
    await suggests([suggestion], typed);
    await follow(page, page.locator(".elsewhere a"));
    same(await rows(), count, suggestion);
  }

  for (const [typed, meant, name] of [
    ["{logger=\"notes.main\"} |= \"GET /notes/1\"", "logger=notes.main anywhere=\"GET /notes/1\"", "search-loki"],
    ["type=incident severity>=error", "type=incident severity<=error", "search-severity"],
  ]) {
    same([await type(page, typed), await page.locator(".hint a").textContent()], [typed, meant], "the hint");
    await browser.judge(page, name);
    await follow(page, page.locator(".hint a"));
    same(await rows(), 1, meant);
  }

  await open("/traces", "service=notes");
  const traces = () => page.locator(`#results tbody a[href*='${TRACE}']`).count();
  for (const typed of [TRACE.toUpperCase(), TRACE.slice(0, 8), REQUEST, "runtimeerror service:notes", "service.name:(notes OR none) duration>500us error:false", "00f067aa0ba902b7"]) {
    await type(page, typed);
    same([await traces(), await page.locator("#results tbody tr").count()], [1, 1], typed);
  }
  await page.goto(`${server.base}/traces?from=-30d&to=-29d`);
  same(await type(page, TRACE), TRACE, "an old range");
  await suggests(["1 span outside this range"], "an old range");
  await browser.judge(page, "search-traces");
  await follow(page, page.locator(".elsewhere a"));
  same(await traces(), 1, "the trace in its own range");
  await page.goto(`${server.base}/traces/live`);
  await type(page, TRACE);
  same(await page.locator("#as-they-arrive tbody tr").count(), 1, "live spans");

  // Views without IDs lead to those that have them.
  for (const path of ["/series", "/services"]) {
    await page.goto(server.base + path);
    await type(page, TRACE, "#find");
    await suggests(["3 messages with this ID", "1 span with this ID"], path);
  }

  await page.goto(`${server.base}/live`);
  await type(page, `${TRACE} -pool`);
  await page.locator(".connection.on").waitFor();
  await server.send(...[["POOL", TRACE], ["unrelated", "none"], ["wanted", TRACE]].map(([payload, id]) => ({ type: "live", payload, fields: { trace_id: id } })));
  await page.locator("#live td.payload", { hasText: "wanted" }).waitFor();
  same(await page.locator("#live td.payload").allTextContents(), ["wanted"], "live messages");
}
