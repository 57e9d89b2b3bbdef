// The list of exceptions with its search and bulk actions, the page of one, and what the frame says about times.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { HOSTILE } from "../server.mjs";

const JAVA = readFileSync(new URL("../../../schemas/filter/src/exception/fixtures/java.txt", import.meta.url), "utf8");
const STACKS = JAVA.split(/\n=== .*\n/).slice(1);
const follow = (page, control) => Promise.all([page.waitForEvent("load"), control.click()]);

async function send(server) {
  const timestamp = new Date(Date.now() - 200_000).toISOString();
  const message = (stack, at) => {
    const version = at < STACKS.length / 2 ? "1.0" : "1.1";
    const fields = { stack, "service.version": version, trace_id: String(at + 1).padStart(32, "a"), status: 500, path: "/pay" };
    return { type: "log", logger: "billing", severity: 3, timestamp, payload: "request failed", metlog_hostname: `web-${at % 3}`, fields };
  };
  await server.send(...[...STACKS, `Error: ${HOSTILE.image}\n    at ${HOSTILE.image} (/app/a.js:1:2)`].map(message));
  const count = async () => (await server.sql("select count(*) as n from messages where logger = 'billing'"))[0].n;
  await server.until("the exceptions", async () => await count() === STACKS.length + 1);
}

export default async function exceptions(browser, server) {
  await send(server);
  const page = await browser.open("/exceptions?service=billing");
  const tabs = () => page.locator("nav.tabs a").allInnerTexts();
  assert.deepEqual(await tabs(), ["open (9)", "resolved (0)", "ignored (0)"]);
  assert.match(await page.locator("[data-label='last seen']").first().innerText(), /^\d+ min ago$/);
  await browser.judge(page, "exceptions");

  await page.getByLabel("Search exceptions").fill("jsonsyntax");
  await follow(page, page.getByRole("button", { name: "Search" }));
  await page.getByLabel("Select all").check();
  await follow(page, page.getByRole("button", { name: "Ignore selected" }));
  assert.deepEqual(await tabs(), ["open (0)", "resolved (0)", "ignored (2)"]);

  await page.goto(`${server.base}/exceptions?service=billing`);
  await follow(page, page.getByRole("link", { name: /^CompletionException/ }));
  assert.match((await page.locator(".frames .own b").allInnerTexts()).join(), /^com\.acme\.Shop\.lambda\$main\$\d$/);
  await browser.judge(page, "exception");
  await follow(page, page.getByRole("button", { name: /^Resolve/ }));
  assert.equal(await page.locator("#summary .badge").innerText(), "resolved");

  await follow(page, page.getByRole("link", { name: "Show logs" }));
  assert.deepEqual(await page.locator("#rows td.details").allInnerTexts(), Array(2).fill("status=500 path=/pay"));
  await page.locator(".preferences summary").click();
  const ages = page.getByRole("button", { name: "3 min ago" });
  await ages.click();
  assert.match(await page.locator("#rows a.row").first().innerText(), /^\d+ min ago$/);
  await ages.click();
  assert.match(await page.locator("#rows a.row").first().innerText(), /^\d{4}-/);
  await server.until("the demo's mesh is in the navigation", async () => (await (await fetch(`${server.base}/alerts`)).text()).includes(">Mesh</a>"));
}
