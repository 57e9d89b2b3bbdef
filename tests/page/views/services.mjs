// Services: the list, one service, the way to its rows, and message patterns. Rust tests check the numbers.
import { HOSTILE } from "../server.mjs";
import { check } from "../browser.mjs";

const PASSWORD = "correct horse";

export default async function services(browser, server) {
  // The demo's mesh blames the rack eu-2/b.
  await server.send(...[["near", "eu-2-b1"], ["far", "eu-1-a1"]].map(([logger, host]) => ({ type: "log", logger, metlog_hostname: host })));
  await server.send(...[17, 4242].map((order) => ({ type: "log", logger: "shop.web", severity: 3, payload: `order ${order} is stuck on 10.0.0.${order % 256}` })));
  await server.datagrams(server.statsd, ["api.calls:1|c"]);
  await server.until("the metric", async () => (await server.sql("select count(*) as n from metrics where name = 'api.calls' and timestamp < now()"))[0].n > 0);
  await server.until("the messages", async () => (await server.sql("select count(*) as n from messages where payload like '%is stuck%'"))[0].n === 2);
  await server.until("the demo's calls", async () => (await server.sql("select count(*) as n from spans where name = 'POST /checkout'"))[0].n > 0);

  const page = await browser.open("/services");
  check((await page.locator("#all-services").textContent()).includes(HOSTILE.image), "names are text");
  check(await page.getByRole("group", { name: "Metrics without a service" }).getByRole("link", { name: "api", exact: true }).count() === 1, "a prefix is no service");
  check(await page.locator("#all-services tr", { hasText: "shop.payments" }).locator("svg.spark").count() === 3, "traced services have their courses");
  await browser.judge(page, "services");
  await page.locator("#find").fill("SHOP.w");
  await page.keyboard.press("Enter");
  await page.waitForURL(/find=/);
  check(await page.locator("#all-services tbody tr").count() === 1, "a service is found by a part of its name");
  await page.getByRole("link", { name: "shop.web" }).press("Enter");
  await page.locator("#unique-users-per-day .u-over").waitFor();
  check(await page.locator(".fault").count() === 0 && await page.locator(".u-over").count() === 5, "all cards and charts are there");
  check((await page.locator("#dependencies").textContent()).includes("shop.payments"), "it calls another service");
  const colours = (card) => page.locator(`${card} figure`).evaluate(({ dataset }) => JSON.parse(dataset.chart).colours);
  check((await colours("#error-messages"))[0] === "v3" && !(await colours("#traffic")).includes("v3"), "errors are red");
  const { y } = await page.locator(".plot").first().boundingBox();
  check(y < 600, `the charts begin ${y} px down`);
  await browser.judge(page, "service");

  // From an error to its messages, and from those to their patterns.
  await page.getByRole("link", { name: "order <*> is stuck on <*>" }).click();
  await page.locator("#rows .pages").waitFor();
  check(await page.locator("#rows tbody tr").count() === 2, "a pattern leads to its messages");
  await page.getByRole("link", { name: "patterns", exact: true }).click();
  check(await page.locator("#patterns td.n a").innerText() === "2", "the filter is kept");
  await page.goto(`${server.base}/messages/patterns`);
  check((await page.locator("#patterns tbody").textContent()).includes("<script>window.hacked = <*>"), "patterns are text");
  await browser.judge(page, "patterns");

  await page.goto(`${server.base}/services?service=shop`);
  check((await page.locator("#counters").textContent()).includes("shop.pages"), "a prefix has its counters");
  await browser.judge(page, "service-metrics");
  await page.goto(`${server.base}/services?service=${encodeURIComponent(HOSTILE.close)}`);
  check(await page.locator("h1").textContent() === HOSTILE.close && await page.locator("#most-frequent-errors tbody tr").count() === 1, "any name has a page");
  await browser.axeOf(page, "service-hostile");

  const verdicts = async (service) => {
    await page.goto(`${server.base}/reports/mesh-verdicts?service=${service}`);
    check(await page.locator(".fault").count() === 0, "verdicts can be narrowed");
    return page.locator("#result tbody tr").count();
  };
  check(await verdicts("near") > 0 && await verdicts("far") === 0, "a service has the verdicts about its own rack");

  await server.guarded(PASSWORD, async (base) => {
    const own = await browser.open("/", { base });
    await own.locator("input[name=user]").fill("ann");
    await own.locator("input[name=password]").fill(PASSWORD);
    await own.keyboard.press("Enter");
    await own.locator("h1", { hasText: "sync" }).waitFor();
    check(await own.locator("nav [aria-current]").textContent() === "Services", "a reader of one logger lands on its service");
    await browser.context.clearCookies();
  });
}
