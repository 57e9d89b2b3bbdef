// PromQL in Explore: completion, a chart, errors, and saving it as a report.
import { check } from "../browser.mjs";

export default async function promql(browser, server) {
  await server.datagrams(server.statsd, ["oven.heat:180|g|#room:kitchen", "oven.heat:20|g|#room:cellar"]);
  const found = async () => (await (await fetch(`${server.base}/prometheus/api/v1/query?query=oven_heat`)).json()).data.result;
  await server.until("the gauges are there", async () => (await found()).length === 2);
  const page = await browser.open("/explore?from=-5m");
  await page.getByRole("link", { name: "PromQL" }).click();
  const editor = page.locator(".editor .cm-content[aria-label=PromQL]");
  await editor.click();
  await page.keyboard.press("Control+A");
  for (const [typed, offered] of [["oven_h", "oven_heat"], ["{roo", "room"], ["=\"kit", "kitchen"]]) {
    await page.keyboard.type(typed);
    await page.locator(".editor .cm-tooltip-autocomplete:not(.cm-tooltip-autocomplete-disabled)").getByRole("option", { name: offered, exact: true }).click();
  }
  check((await editor.textContent()) === "oven_heat{room=\"kitchen\"}", `completed: ${await editor.textContent()}`);
  await page.keyboard.press("Control+Enter");
  await page.locator("#result .suggested .u-over").waitFor();
  const chart = JSON.parse(await page.locator("#result figure.chart").getAttribute("data-chart"));
  check(chart.names.length === 1 && chart.names[0].includes("kitchen"), "the chart has the selected series");
  check(chart.values[0].at(-1) === 180 && chart.values[0][0] === null, "it has the latest value, and a gap before the first");
  check(page.url().includes("promql=oven_heat"), "the expression is in the address");
  await browser.judge(page, "explore-promql");
  const save = await page.getByRole("link", { name: "Save as report" }).getAttribute("href");

  await editor.click();
  await page.keyboard.press("Control+A");
  await page.keyboard.insertText("1 + rat(oven_heat[1m])");
  await page.keyboard.press("Control+Enter");
  await page.locator("#result .fault", { hasText: "unknown function `rat`" }).waitFor();
  check((await page.locator(".editor .cm-lintRange-error").textContent()) === "rat", "the mistake is marked at its place");

  const form = await browser.open(save);
  check(await form.getByLabel("The query is PromQL").isChecked(), "the form knows the language");
  await form.locator("#preview .u-over").waitFor();
  await browser.judge(form, "save-promql");
}
