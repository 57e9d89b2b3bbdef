// Messages: search, histogram, fields, rows, one message with its context.
import { HOSTILE } from "../server.mjs";
import { check, drag, resize } from "../browser.mjs";

const filter = (page) => new URL(page.url()).searchParams.get("filter");

export default async function messages(browser, server) {
  const trace = "0af7651916cd43dd8448eb211c80319c";
  await server.send({ type: "needle", logger: "haystack", severity: 4, payload: "one \"needle\" in a haystack", tokens: ["sharp"], fields: { trace_id: trace, ms: 700 } });
  await server.until("the message is seen", async () => (await server.sql("select count(*) as n from messages where type = 'needle'"))[0].n > 0);

  const page = await browser.open("/messages?from=-15m");
  await page.locator("#over-time .u-over").waitFor();
  check(await page.evaluate(() => document.querySelector("#over-time figure").metlogPlot.data[1].some((value) => value > 0)), "the histogram has points");
  check(await page.locator("#rows tbody tr").count() > 50, "there are rows");
  check((await page.locator("#rows .pages").textContent()).includes("Logs 1 to 100"), "the rows are counted");
  await resize(page, { width: 1440, height: 900 });
  const first = await page.locator("#rows tbody tr").first().boundingBox();
  check(first.y < 450, `rows get most of the screen, but begin at ${first.y}`);
  await resize(page, { width: 400, height: 800 });
  const payload = await page.locator("#rows td.payload").first().boundingBox();
  check(payload.x + payload.width <= 400, "the payload is visible on a phone");
  await browser.judge(page, "messages");

  // By severity or by type, and a range that is dragged; Back leads where one was.
  await page.locator("#over-time .legend", { hasText: "info" }).waitFor();
  check((await page.locator("#fields .facet").first().textContent()).includes("shop.web"), "the first facet is the service");
  await page.getByRole("link", { name: "by type" }).click();
  await page.waitForURL(/by=type/);
  await page.locator("#over-time .legend", { hasText: "login" }).waitFor();
  await drag(page, "#over-time", 0.5, 0.95);
  await page.waitForURL(/from=20/);
  check(page.url().includes("by=type"), "the range keeps what is shown");
  await page.goBack();
  check(page.url().includes("from=-15m"), "Back leads to the range before");

  // Text search with what is found marked; the quotes stay what they are.
  await page.locator("#filter").fill("\"needle\\\" in\" severity<=warning");
  await page.locator("#filter").press("Enter");
  await page.waitForURL(/needle/);
  await page.locator("#rows mark").first().waitFor();
  check((await page.locator("#rows mark").first().textContent()) === "needle\" in", "what was searched for is marked");
  check((await page.locator(".chip").count()) === 2, "each part of the filter is shown");
  await page.locator("details.sql summary").click();
  check((await page.locator("details.sql pre").textContent()).includes("payload ilike '%needle\" in%'"), "the filter shows its SQL");

  // A row opens in place, and its values filter.
  await page.locator("#rows td.payload").first().click();
  await page.locator("tr.opened .fields").waitFor();
  check(!/fields\.|env_version/.test(await page.locator("tr.opened .fields").textContent()), "it shows only what was sent");
  check((await page.locator("tr.opened pre").textContent()) === "one \"needle\" in a haystack", "the payload is as it was sent");
  check((await page.locator("tr.opened a.trace").getAttribute("href")).includes(`/traces/${trace}`), "a message leads to its trace");
  await browser.axeOf(page, "an open message");
  await page.locator("tr.opened tr", { hasText: "trace_id" }).getByTitle("Filter for this value").click();
  await page.waitForURL(/trace_id/);
  check(filter(page).endsWith(`and fields.trace_id=${trace}`), `the filter grew: ${filter(page)}`);
  await page.locator(".chip a").first().click();
  await page.waitForURL((url) => !url.searchParams.get("filter").includes("needle"));
  check(filter(page).startsWith("severity<=4 and fields.trace_id="), `a part is taken out: ${filter(page)}`);

  // Its own address, with the messages around it.
  await page.locator("#rows a.row").first().click();
  await page.locator("#context tr.this").waitFor();
  await page.getByRole("link", { name: "all logs", exact: true }).click();
  await page.waitForURL(/context=all/);
  check(await page.locator("#context tbody tr").count() > 5, "there is context");
  await browser.judge(page, "message");

  // Fields: in and out, and as a column.
  await page.goto(`${server.base}/messages?from=-15m`);
  await page.locator("#fields .facet:has(.name[title=type])").locator(".in", { hasText: "checkout" }).click();
  await page.waitForURL(/checkout/);
  check(filter(page) === "type=checkout", "a value is clicked in");
  check((await page.locator("#fields .facet").first().locator("li").count()) === 1, "the list follows the filter");
  await page.goto(`${server.base}/messages?from=-15m`);
  await page.locator("#fields .facet:has(.name[title=logger])").locator("li", { hasText: "shop.web" }).locator(".out").click();
  await page.waitForURL(/logger/);
  check(filter(page) === "logger!=shop.web", "a value is clicked out");
  await page.locator("#fields .facet", { hasText: "cents" }).locator("summary").click();
  await page.locator("#fields .facet", { hasText: "cents" }).locator("a.column").click();
  await page.locator("#rows th").getByRole("link", { name: "cents" }).click();
  await page.locator("#rows th[aria-sort=descending]", { hasText: "cents" }).waitFor();
  await browser.judge(page, "messages-sorted");

  // A selected part of a line becomes a field, and so does a mask of a pattern.
  await page.goto(`${server.base}/messages?from=-15m&filter=type%3Dcheckout%20items`);
  const line = page.locator("#rows td.payload", { hasText: "items for" }).first();
  const price = await line.evaluate((cell) => {
    const text = cell.lastChild;
    const at = text.data.lastIndexOf(" ") + 1;
    window.getSelection().setBaseAndExtent(text, at, text, text.length);
    return text.data.slice(at);
  });
  const name = page.getByLabel("a field named");
  await name.fill("type");
  await name.press("Enter");
  await page.locator("form.extract", { hasText: "is a column" }).waitFor();
  await browser.judge(page, "messages-naming");
  await name.fill("price");
  await page.getByRole("button", { name: "Add", exact: true }).click();
  await page.locator("#rows th", { hasText: "price" }).waitFor();
  await page.locator("#rows td.value").getByText(price, { exact: true }).first().waitFor();
  await browser.judge(page, "messages-extracted");
  await page.getByRole("link", { name: "patterns" }).click();
  await page.waitForURL(/patterns/);
  await page.locator("#patterns td.pattern", { hasText: "items for" }).locator(".mask").first().click();
  await name.fill("things");
  await name.press("Enter");
  await page.locator("#rows th", { hasText: "things" }).waitFor();
  await page.locator(".facet", { hasText: "price" }).getByRole("link", { name: "chart" }).click();
  await page.locator(".chart-title", { hasText: /mean of price/i }).waitFor();
  await browser.judge(page, "messages-extracted-chart");

  // What is wrong is said where it is, and what was probably meant is a link.
  await page.goto(`${server.base}/messages?filter=logger%3Da%20tipe%3Dlogin`);
  check((await page.locator("mark.wrong").textContent()) === "tipe=login", "the wrong word is marked");
  await browser.judge(page, "messages-wrong");
  await page.locator(".fault a").click();
  await page.waitForURL(/type/);
  check(filter(page) === "logger=a type=login", `what was meant is taken: ${filter(page)}`);

  // Hostile messages stay text: in rows, in the list, in the address, in one message.
  await page.goto(`${server.base}/messages?from=-15m&filter=${encodeURIComponent("payload~\"hacked|evil|red|HYPERLINK|lt;b\"")}&columns=severity,type,logger,hostname,tokens,fields,payload`);
  check((await page.locator("#rows tbody tr").count()) >= Object.keys(HOSTILE).length - 1, "the hostile messages are there");
  check((await page.locator("#rows tbody").textContent()).includes(HOSTILE.image), "they are text");
  await page.locator("#rows button.open").nth(1).click();
  await page.locator("tr.opened .fields").waitFor();
  await browser.judge(page, "messages-hostile");
}
