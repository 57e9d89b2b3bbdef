// Living with an alert: creating one with a receiver, testing receivers, and silencing it.
import { check, holdRefresh, resize } from "../browser.mjs";
import { HOSTILE } from "../server.mjs";

/** Clicks a control, and waits for the whole page that follows. */
async function follow(page, control) {
  await holdRefresh(page);
  await Promise.all([page.waitForEvent("load"), control.click()]);
}

export default async function silences(browser, server) {
  const page = await browser.open("/alerts");
  const row = (card, text) => page.locator(`#${card} tbody tr`, { hasText: text });
  const button = (name) => page.getByRole("button", { name, exact: true });
  const messages = () => server.notifications.map(({ text }) => text).filter((text) => text.includes("Queue length"));

  await follow(page, page.getByRole("link", { name: "New alert" }));
  await page.locator("#alert-preview .badge").waitFor();
  check(await page.getByLabel("By", { exact: true }).inputValue() === "service", "the example needs no SQL");
  await follow(page, page.getByRole("link", { name: "write SQL or PromQL" }));
  await page.locator("#alert-preview .badge").waitFor();
  check(await page.getByLabel(/^Notify/).locator("option").allTextContents().then(String) === "choose a receiver,chat,pager", "receivers are chosen by name");
  await page.getByLabel("Title").fill("Queue length");
  await page.getByLabel(/^Notify/).selectOption("chat");
  await browser.judge(page, "new-alert");
  const second = await browser.open("/alerts/new?sql=up");
  await second.getByLabel("The query is PromQL").check();
  check(await second.getByLabel("When it is").inputValue() === "any" && await second.getByLabel("Threshold").inputValue() === "", "PromQL is its own condition");
  await second.close();
  await page.getByLabel("SQL").fill(`select * from (values ('${HOSTILE.script}', 12), ('', 15)) t(queue, n)`);
  await follow(page, button("Save"));
  await server.until("Slack is notified", () => messages().length === 1);
  check(messages()[0].includes("[FIRING, warning] Queue length: 15") && !messages()[0].includes("<"), messages()[0]);

  for (const [receiver, outcome] of [["chat", "accepted"], ["pager", "it returned 404"]]) {
    await page.goto(`${server.base}/alerts`);
    await follow(page, row("receivers", receiver).getByRole("button", { name: "Send a test" }));
    await row("receivers", receiver).getByText(outcome).waitFor();
  }
  check(server.notifications.at(-1).text.includes("Test notification"), "the test arrives");

  await follow(page, row("alerts", "Queue length: 15").getByRole("link", { name: "Silence" }));
  await page.getByLabel("Reason").fill(HOSTILE.image);
  await page.getByLabel("Your name").fill("Ann");
  await page.getByLabel("End").fill("soon");
  await follow(page, button("Silence"));
  check((await page.locator(".fault").textContent()).includes("duration such as 2h"), "an invalid end is explained");
  await browser.judge(page, "new-silence");
  await page.getByLabel("End").fill("90m");
  await follow(page, button("Silence"));
  const [, alerts, until, author, reason] = await row("silences", "Queue length").locator("td").allTextContents();
  const minutes = (Date.parse(`${until.replace(" ", "T")}Z`) - Date.now()) / 60_000;
  check(alerts.trim() === "queue=" && author === "Ann" && reason === HOSTILE.image && minutes > 80 && minutes <= 90, `${alerts} ${until} ${author} ${reason}`);
  const isSilenced = async (value) => (await row("alerts", `Queue length: ${value}`).textContent()).includes("silenced");
  check(await isSilenced(15) && !(await isSilenced(12)), "only the chosen alert is silenced");
  await browser.judge(page, "silences");
  await resize(page, { width: 390, height: 800 });
  const { x, width } = await row("rules", "Queue length").getByRole("link", { name: "Silence" }).boundingBox();
  check(x + width <= 390, "the button is in sight on a phone");

  await follow(page, button("End now"));
  check(await page.locator("#silences").count() === 0 && !(await isSilenced(15)), "the silence has ended");
  await follow(page, row("rules", "Queue length").getByRole("link", { name: "Queue length" }));
  await follow(page, page.getByRole("link", { name: "Edit", exact: true }));
  check(await page.getByLabel(/^Notify/).inputValue() === "chat", "the rule keeps its receiver");
  await page.getByText("Delete…").click();
  await follow(page, button("Delete for everyone"));
  await server.until("Slack hears of the end", () => messages().at(-1).includes("[RESOLVED]"));
}
