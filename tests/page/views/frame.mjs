// What all views have: headers, assets, time range, zone, keyboard, light and dark, without a script.
import { check } from "../browser.mjs";

/** Days from the calendar are whole days of the page's zone, even when its clocks change. */
async function chooseDays(browser) {
  const page = await browser.open(`/explore?zone=America/Los_Angeles&from=2025-11-10T08:00:00Z&to=2025-11-12&sql=${encodeURIComponent("select :from as a, :to as b")}`);
  await page.locator(".picker summary").click();
  check(await page.locator(".picker input[name=from]").inputValue() === "2025-11-10 00:00:00", "a time is edited in the page's zone");
  await page.locator(".calendar .days").waitFor();
  check((await page.locator(".calendar [aria-pressed=true]").allTextContents()).join() === "10,11", "the calendar shows the range");
  await browser.judge(page, "calendar");
  await page.getByRole("button", { name: "3 November 2025", exact: true }).click();
  await page.keyboard.press("ArrowUp");
  await page.keyboard.press("Enter");
  await Promise.all([page.waitForEvent("load"), page.getByRole("button", { name: "Apply" }).click()]);
  const ends = await page.locator("#result td time").evaluateAll((times) => times.map(({ dateTime }) => dateTime).join());
  check(ends === "2025-10-27T07:00:00Z,2025-11-04T08:00:00Z", `the chosen days: ${ends}`);
  await page.close();
}

export default async function frame(browser, server) {
  const response = await fetch(`${server.base}/`);
  const policy = response.headers.get("content-security-policy");
  check(policy.startsWith("default-src 'none'") && !/unsafe|nonce|\*/.test(policy), `the policy is strict: ${policy}`);
  check(response.headers.get("referrer-policy") === "same-origin", "SQL in an address is passed on to no other site");
  const asset = (await response.text()).match(/\/assets\/[0-9a-f]{16}\/page\.js/)[0];
  const script = await fetch(server.base + asset);
  check(script.headers.get("content-encoding") === "gzip", "assets are compressed");
  check(script.headers.get("cache-control").includes("immutable"), "and kept");
  const api = await fetch(`${server.base}/api/ledger`);
  check(api.headers.get("content-security-policy").includes("sandbox"), "data are no documents");

  await chooseDays(browser);
  const page = await browser.open("/explore");
  check(await page.evaluate(() => document.title) === "Explore · metlog", "titles say where one is");
  check(page.url().endsWith("/explore?zone=utc"), "an address names its zone");
  await page.keyboard.press("Tab");
  check(await page.evaluate(() => document.activeElement.className) === "skip", "the first stop of the keyboard skips the navigation");
  await page.locator(".picker summary").click();
  await page.locator(".picker input[name=from]").fill("-10m");
  await page.getByRole("button", { name: "Apply" }).click();
  await page.waitForURL(/from=-10m/);
  check(await page.locator(".picker summary").textContent() === "Last 10 minutes", "a range can be typed");
  await page.locator(".preferences summary").click();
  await page.locator("a.zone").click();
  await page.waitForURL(/zone=Asia/);
  await page.goBack();
  check(page.url().includes("zone=utc") && page.url().includes("from=-10m"), "Back works");
  const later = await browser.open(`/explore?sql=${encodeURIComponent("select timestamp '2026-01-02T03:04:05Z' as t")}`);
  check(await later.locator("#result td").textContent() === "2026-01-02 08:34:05", "the zone is remembered");
  await later.goto(`${server.base}/explore?from=today&sql=${encodeURIComponent("select :from as t")}`);
  check((await later.locator("#result td").textContent()).endsWith(" 00:00:00"), "today begins at the reader's midnight");
  await later.locator(".preferences summary", { hasText: "Local" }).click();
  await Promise.all([later.waitForEvent("load"), later.getByRole("link", { name: "Show times in UTC" }).click()]);
  await later.goto(`${server.base}/messages`);
  check(await later.locator(".zone-name").textContent() === "UTC", "and so is the way back");
  await later.keyboard.press("/");
  check(await later.evaluate(() => document.activeElement.id) === "filter", "a slash leads to the search box");
  await later.close();
  await page.locator(".picker summary").click();
  await page.locator(".quick a", { hasText: "3 hours" }).click();
  await page.waitForURL(/from=-3h/);
  await page.goto(`${server.base}/?from=soon`);
  check((await page.locator(".banner.bad").textContent()).includes("invalid time `soon`"), "what cannot be read is said");

  await page.goto(`${server.base}/explore?zone=local&sql=${encodeURIComponent("select timestamp '2026-01-02T03:04:05Z' as t, 9223372036854775807 as n, null as nothing, '' as empty")}`);
  await page.waitForURL(/zone=Asia/);
  const cells = page.locator("#result td");
  check((await cells.nth(0).textContent()).startsWith("2026-01-02 08:34:05"), "times are those of the reader");
  check(await cells.nth(1).textContent() === "9223372036854775807", "64 bits are right");
  check(await cells.nth(2).locator(".null").count() === 1 && await cells.nth(3).locator(".empty-text").count() === 1, "null is not empty");

  await page.goto(`${server.base}/messages`);
  const entry = page.locator("#over-time .legend button").first();
  const drawn = () => page.locator("#over-time figure").evaluate(({ metlogPlot }) => metlogPlot.series.slice(1).filter(({ show }) => show).map(({ label }) => label).join());
  const everything = await drawn();
  await entry.click();
  check(await drawn() === await entry.textContent(), "a click in the legend shows a series alone");
  await entry.click();
  check(await drawn() === everything, "and the next one shows all");
  await entry.click({ modifiers: ["Control"] });
  const [tops, shown] = await page.locator("#over-time figure").evaluate(({ metlogPlot, dataset }) => [metlogPlot.data[1], JSON.parse(dataset.chart).values.slice(1)]);
  check(shown.length > 0 && tops.every((top, at) => top === shown.reduce((sum, values) => sum + values[at], 0)), "no bar stands on a hidden one");

  await page.goto(`${server.base}/reports/unique-users`);
  await page.locator(".u-over").waitFor();
  await page.locator(".preferences summary").click();
  await page.locator("button.theme").click();
  // The bars take the colour of the dark theme.
  await page.waitForFunction(() => {
    const canvas = document.querySelector("figure canvas");
    const line = canvas.getContext("2d").getImageData(0, canvas.height / 2, canvas.width, 1).data;
    return line.join().includes("79,195,161,255");
  });
  check(await page.evaluate(() => document.documentElement.dataset.theme) === "dark", "dark on demand");
  await page.evaluate(() => localStorage.removeItem("theme"));
  await server.until("something is stored", async () => (await (await fetch(`${server.base}/api/ledger`)).json()).stored > 0);
  await server.serving(async (base) => {
    for (const path of ["/", "/overview/pipeline"]) {
      const overview = await (await fetch(base + path)).text();
      check(overview.includes("does not receive messages") && !overview.includes("Where every message is"), "a server that only reads has no ledger");
    }
    const report = await (await fetch(`${base}/reports/top-tokens`)).text();
    check(/<td>(<a[^>]*>)?login/.test(report), "reports over what others have stored");
  });

  const missing = await browser.open("/reports/none");
  check((await missing.locator("main").textContent()).includes("no such report"), "what is not there is said");
}
