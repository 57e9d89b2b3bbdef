// After a search the keyboard is at its first result, and a finger can hit the navigation.
import assert from "node:assert/strict";
import { resize } from "../browser.mjs";

export default async function keyboard(browser, server) {
  const page = await browser.open("/messages");
  const search = async (text) => {
    await page.keyboard.press("/");
    await page.locator("main input[type=search]:focus").fill(text);
    await Promise.all([page.waitForEvent("load"), page.keyboard.press("Enter")]);
  };
  const isFocused = (selector) => page.locator(selector).first().evaluate((element) => element.contains(document.activeElement));

  for (const [path, text, result] of [["/messages", "severity<=warning", "#rows tbody tr"], ["/traces", "status=error", "[aria-label=Traces] tbody tr"], ["/series", "shop", "#names li"]]) {
    await page.goto(server.base + path);
    assert.ok(await page.evaluate(() => document.activeElement === document.body), `${path} begins at its top`);
    await search(text);
    await page.keyboard.press("Tab");
    assert.ok(await isFocused(result), `one Tab leads to the first result of ${path}`);
  }

  await page.goto(`${server.base}/messages`);
  await search("nowhere-to-be-found");
  assert.ok(await isFocused("#filter"), "a search without results can be changed at once");

  await resize(page, { width: 390, height: 800 });
  const heights = await page.locator("nav[aria-label=Views] a").evaluateAll((links) => links.map((link) => link.offsetHeight));
  assert.ok(heights.length > 0 && heights.every((height) => height >= 44), `the navigation's links are ${heights} px high`);
}
