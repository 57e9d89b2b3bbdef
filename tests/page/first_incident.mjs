// The way from the overview to each application's exception: `first_incident.mjs OVERVIEW NODE_MODULES [SHOTS]`.
// test_first_incident.py has sent 60 requests to each: 52 succeeded, 3 were for an unknown path, and 5 failed.
// If the overview's URL has a time range, it has instead deployed a version that first was slow, and then failed.
import assert from "node:assert/strict";
import { Browser, holdRefresh } from "./browser.mjs";

const TEXT = "Database Timeout after 30s";
const APPS = {
  cards: { route: "GET /notes/:n", exception: /^RangeError at cards\.mjs:\d+$/, errors: 5 },
  // Its log file has a second copy of each.
  notes: { route: "GET /notes/<int:n>", exception: /^RuntimeError at notes\.py:\d+$/, errors: 10 },
  tasks: { route: "GET /notes/<int:n>", exception: /^RuntimeError at notes\.py:\d+$/, errors: 5 },
};

const [overview, modules, shots] = process.argv.slice(2);
const { origin: base, search: range } = new URL(overview);
const browser = await Browser.start(modules, { base }, shots);

/** Follows a link, and waits for the whole page. */
async function follow(page, link) {
  await Promise.all([page.waitForEvent("load"), link.click()]);
}

async function investigate(name, { route, exception, errors }) {
  const page = await browser.open("/");
  await follow(page, page.locator("nav").getByRole("link", { name: "Services" }));
  assert.deepEqual((await page.locator("#all-services tbody th").allTextContents()).sort(), Object.keys(APPS));
  if (name === "notes") await browser.judge(page, "incident-services");
  await follow(page, page.getByRole("link", { name, exact: true }));
  assert.equal(await page.locator(".fault").count(), 0);

  const tile = (title) => page.locator(`#summary .measure:has(> span:text-is("${title}")) strong`).textContent();
  assert.deepEqual(await Promise.all(["requests", "error rate", "error messages"].map(tile)), ["60", "8.33 %", String(errors)]);
  const numbers = page.locator("#routes tbody tr", { hasText: route }).locator("td > a");
  const [requests, , failed, share, ...percentiles] = await numbers.allTextContents();
  assert.deepEqual([requests, failed, share], ["57", "5", "8.77 %"]);
  assert.equal(percentiles.filter((text) => parseFloat(text) > 0).length, 3);
  assert.equal(await page.locator("#most-frequent-errors tbody tr").count(), 1);
  assert.ok((await page.locator("#most-frequent-errors tbody").textContent()).includes(TEXT), "the text is there after two clicks");
  if (name === "notes") await browser.judge(page, "incident-service");

  const group = page.locator("#most-frequent-errors td.pattern a");
  assert.match(await group.textContent(), exception);
  await follow(page, group);
  assert.equal(await page.locator("#rows tbody tr").count(), errors);
  if (name === "notes") await browser.judge(page, "incident-messages");
  await page.goBack();
  await follow(page, numbers.nth(2));
  assert.equal(await page.locator("#results tbody tr").count(), 5);
  if (name === "notes") await browser.judge(page, "incident-spans");

  await follow(page, page.locator('#results tbody a[href*="/traces/"]').first());
  const lines = await page.locator("ul.lines summary").allTextContents();
  const [warning, error] = [/warn.*pool exhausted/, /error.*(Exception on|Timeout)/].map((it) => lines.findIndex((line) => it.test(line)));
  assert.ok(warning >= 0 && warning < error, `the trace of ${name} has its logs in order: ${lines}`);
  await browser.judge(page, `incident-trace-${name}`);
}

async function findDeploy() {
  const page = await browser.open(`/${range}`);
  await holdRefresh(page);
  const [worst, ...others] = await page.locator("#services tbody th").allInnerTexts();
  assert.deepEqual([worst.split(" since ")[0], others], ["notes failing slow", ["cards"]], "the overview alone names the service");
  const sentence = /^Since \S+, notes fails and is slow, after the deploy of notes 1\.5\.0, with the new exception ConnectionError/;
  assert.match(await page.locator("#incidents li p").innerText(), sentence);
  assert.equal(await page.locator("#messages-over-time figure").getAttribute("data-marked"), "notes 1.5.0");
  await browser.judge(page, "deploy-overview");

  await holdRefresh(page);
  await follow(page, page.locator("#services tbody th a").first());
  const versions = await page.locator("#versions tbody tr").evaluateAll((rows) => rows.map((row) => [...row.querySelectorAll("th, td > a")].map((it) => it.textContent)));
  assert.deepEqual(versions.map((cells) => cells.slice(0, 3)), [["1.5.0", "20", "50 %"], ["1.4.0", "20", "0 %"]], "one click names the version");
  const [slow, fast] = versions.map(([, , , p50]) => parseFloat(p50.replaceAll(",", "")));
  assert.ok(slow >= 495 && fast < slow, `it is slower: ${versions}`);
  assert.match(await page.locator("#most-frequent-errors td.pattern").innerText(), /^ConnectionError at notes\.py:\d+\s+no free connection$/);
  assert.equal(await page.locator("#request-time figure").getAttribute("data-marked"), "notes 1.5.0");
  await browser.judge(page, "deploy-service");

  await follow(page, page.locator("main").getByRole("link", { name: "Exceptions" }));
  assert.match(await page.locator("table.exceptions tbody").innerText(), /^ConnectionError at \S+ new.*notes\s+10\s.*1\.5\.0/s, "two clicks tie the exception to it");
  await browser.judge(page, "deploy-exceptions");
  await follow(page, page.getByRole("button", { name: /^Resolve ConnectionError/ }));
  assert.deepEqual(await page.locator("nav.tabs a").allInnerTexts(), ["open (0)", "resolved (1)", "ignored (0)"]);
}

try {
  if (range) await findDeploy();
  else for (const [name, expected] of Object.entries(APPS)) await investigate(name, expected);
  browser.assertClean();
} finally {
  await browser.stop();
}
