// Saving from Explore, Messages and Metrics, thresholds, conflicts, and a dashboard of what was saved.
import { check } from "../browser.mjs";
import { HOSTILE } from "../server.mjs";

const button = (page, name) => page.getByRole("button", { name, exact: true });
const link = (page, name) => page.getByRole("link", { name, exact: true }).first();
const field = (page, name) => page.locator(`form.draft [name="${name}"]`);
const addressOf = (page) => page.url().split("?")[0];

/** Presses Enter on a control, and waits for the whole page that follows. */
async function submit(page, control) {
  await Promise.all([page.waitForEvent("load"), control.press("Enter")]);
}

/** Saves the form with a title, and returns the address of the result. */
async function save(page, title) {
  await field(page, "title").fill(title);
  await submit(page, field(page, "title"));
  check(await page.locator("h1").textContent() === title, `${title} is saved: ${await page.locator(".fault").allTextContents()}`);
  check(await page.locator(".fault").count() === 0, `${title} runs: ${await page.locator(".fault").allTextContents()}`);
  return addressOf(page);
}

async function fromExplore(browser) {
  const sql = `select logger, count(*) as n from messages -- ${HOSTILE.close}\nwhere timestamp >= :from and timestamp < :to and logger like 'shop.%' group by 1 order by 1`;
  const page = await browser.open(`/explore?from=-3h&sql=${encodeURIComponent(sql)}`);
  await submit(page, link(page, "Save as report"));
  check(await field(page, "sql").inputValue() === sql && await field(page, "from").inputValue() === "-3h", "the form has the query and its range");
  await field(page, "sql").fill(sql.replace("'shop.%'", ":logger"));
  await submit(page, button(page, "Preview"));
  await field(page, "parameters.logger.default").fill("shop.%");
  await field(page, "answers").fill(HOSTILE.image);
  await save(page, HOSTILE.script);
  check(await page.locator("#result table.data tbody tr").count() > 1, "the parameter has its default");
  await browser.judge(page, "saved-report");
  return page;
}

async function fromMessages(browser, server) {
  const page = await browser.open(`/messages?filter=${encodeURIComponent("type=nothing")}`);
  await submit(page, link(page, "Save as report"));
  await page.locator("summary:text-is('Alert')").click();
  await field(page, "alert.comparison").selectOption("<");
  await field(page, "alert.threshold").fill("1");
  await field(page, "alert.receiver").selectOption("chat");
  await submit(page, button(page, "Preview"));
  check(/1 alert.*worst value is 0\./.test(await page.locator("#alert-preview").textContent()), "silence is below the threshold");
  const address = await save(page, "Silence");
  await page.goto(`${server.base}/alerts`);
  await page.locator("#rules tr", { hasText: "Silence" }).getByText("1 firing").waitFor();
  await page.goto(`${server.base}/messages?filter=type%3Dlogin`);
  await submit(page, link(page, "Save as report"));
  await submit(page, link(page, "Newest messages"));
  check((await page.locator("#preview").textContent()).includes("signed in"), "the list has the messages");
  return address;
}

async function fromMetrics(browser, server) {
  // The report opens later than the chart. With a relative range, it would cut its hours elsewhere.
  const now = Math.floor(Date.now() / 1000);
  const range = `from=${now - 30 * 3600}&to=${now - 20 * 3600}`;
  const page = await browser.open(`/series?name=shop.pages&every=3600&${range}`);
  const points = () => page.locator("figure").first().evaluate(({ metlogPlot: { data } }) => data[0].map((at, row) => [at, data[1][row]]));
  await page.locator(".u-over").waitFor();
  const shown = new Map(await points());
  await submit(page, link(page, "Save as report"));
  await page.goto(`${await save(page, "Page views")}?${range}`);
  await page.locator(".u-over").waitFor();
  const saved = (await points()).filter(([, rate]) => rate !== null);
  check(saved.length >= 8 && saved.every(([at, rate]) => Math.abs(rate / shown.get(at) - 1) < 1e-3), `the same rates: ${saved} and ${[...shown]}`);
  const address = addressOf(page);
  await page.goto(`${server.base}/series?name=shop.page&name=shop.pages&from=-7d`);
  await page.goto(server.base + await page.getByRole("link", { name: "Save as report" }).first().getAttribute("href"));
  await page.locator("#preview .u-over").waitFor();
  await page.locator(".chart-settings summary").click();
  await browser.judge(page, "save-form");
  return address;
}

async function conflict(browser, address) {
  const [mine, theirs] = [await browser.open(`${new URL(address).pathname}/edit`), await browser.open(`${new URL(address).pathname}/edit`)];
  await save(theirs, "Their title");
  await field(mine, "title").fill("Page rate");
  await submit(mine, button(mine, "Save"));
  check((await mine.locator("form .fault").textContent()).includes("Their title") && await field(mine, "title").inputValue() === "Page rate", "both versions are shown");
  await browser.judge(mine, "save-conflict");
  await submit(mine, button(mine, "Replace their version"));
  check(addressOf(mine) === address && await mine.locator("h1").textContent() === "Page rate", "a renamed report keeps its address");
}

async function dashboard(browser, page) {
  await link(page, "Add to dashboard").press("Enter");
  await submit(page, link(page, "New dashboard"));
  await field(page, "from").fill("-14d");
  await browser.judge(page, "dashboard-form");
  const address = await save(page, "Shop");
  await submit(page, link(page, "Edit"));
  for (const label of ["Page rate", "Unique users per day", "Share of error messages", "Request time"]) {
    await page.getByLabel("A report to add").selectOption({ label });
    await submit(page, button(page, "Add"));
  }
  for (const key of ["ArrowUp", "ArrowUp"]) await button(page, "Move: Unique users per day").press(key);
  await submit(page, button(page, "Save"));
  const titles = await page.locator(".panel h2").allTextContents();
  check(titles.join() === `Unique users per day,${HOSTILE.script},Page rate,Share of error messages,Request time`, `the order: ${titles}`);
  await page.locator("#unique-users-per-day .u-over").waitFor();
  check(await page.locator("#unique-users-per-day figure").evaluate(({ metlogPlot }) => metlogPlot.data[1].filter((users) => users > 0).length) >= 3, "the demo has two days and today");
  await browser.judge(page, "dashboard");
  await page.locator("form.fields [name=logger]").fill("shop.accounts");
  await submit(page, button(page, "Show"));
  const loggers = new Set((await page.locator(".panels").textContent()).match(/shop\.(web|accounts|payments)/g));
  check([...loggers].join() === "shop.accounts" && page.url().includes("logger=shop.accounts"), `one field narrows both reports: ${[...loggers]}`);
  return address;
}

export default async function saving(browser, server) {
  const page = await fromExplore(browser);
  const saved = [addressOf(page), await fromMessages(browser, server), await fromMetrics(browser, server)];
  await conflict(browser, saved[2]);
  saved.push(await dashboard(browser, page));
  for (const list of ["reports", "dashboards"]) {
    await page.goto(`${server.base}/${list}`);
    await browser.judge(page, `saved-${list}`);
  }
  for (const address of saved) {
    await page.goto(`${address}/edit`);
    await page.getByText("Delete…").press("Enter");
    await submit(page, button(page, "Delete for everyone"));
    check((await fetch(address)).status === 404, `${address} is deleted`);
  }
  await server.until("the rule is gone", async () => (await (await fetch(`${server.base}/api/alerts`)).json()).rules.length === 0);
}
