// A picker with more values than its menu lists.
import assert from "node:assert/strict";

const TENANTS = 1_200;

export default async function pickers(browser, server) {
  // Each datagram has many lines, so that none is lost.
  const lines = Array.from({ length: TENANTS }, (_, n) => `picked.jobs:${n}|c|#tenant:t${n}`);
  await server.datagrams(server.statsd, [0, 400, 800].map((first) => lines.slice(first, first + 400).join("\n")));
  const sent = "select count(*) as n from metrics where name = 'picked.jobs' and timestamp < now()";
  await server.until("the counters", async () => (await server.sql(sent))[0].n === TENANTS);

  const text = 'title = "Jobs"\n[query]\nof = "counters"\nfilter = "name=picked.jobs"\nshow = "number"';
  const post = (path, fields) => fetch(server.base + path, { method: "POST", body: new URLSearchParams(fields), redirect: "manual" });
  const saved = await post("/dashboards/-/new", { action: "save", title: "Tenants", from: "-1h", pickers: "tenant", layout: JSON.stringify([{ text }]) });
  const path = saved.headers.get("location");
  const page = await browser.open(path);
  const box = page.getByLabel("Find a value of tenant");
  const chosen = async (submit) => {
    await Promise.all([page.waitForEvent("load"), submit()]);
    return [new URL(page.url()).searchParams.getAll("tenant").filter((value) => value.trim()), await page.locator(".big strong").getAttribute("title")];
  };

  await page.locator(".several summary").click();
  assert.equal(await page.getByLabel("t998", { exact: true }).count(), 0, "the last values are not listed");
  await box.fill("t99");
  await page.getByLabel("t998", { exact: true }).check();
  assert.equal(await page.locator(".choices label:visible").count(), 11, "only the values with the text are shown");
  await browser.judge(page, "picker");
  assert.deepEqual(await chosen(() => page.getByRole("button", { name: "Show", exact: true }).click()), [["t998"], "998"]);

  await page.locator(".several summary").click();
  await box.fill("t997");
  assert.deepEqual(await chosen(() => box.press("Enter")), [["t997", "t998"], String(997 + 998)], "a typed value is chosen too");
  await post(`${path.split("?")[0]}/edit`, { action: "delete", version: "1" });
}
