// Importing Prometheus's rule files, and editing an imported rule without losing a part of it.
import { check } from "../browser.mjs";
import { HOSTILE } from "../server.mjs";

const ALERTING = `groups:
- name: ovens
  rules:
  - alert: Oven is cold
    expr: oven:heat:max{room="a$b"} < 100
    keep_firing_for: 5m
    annotations:
      description: "one\\ntwo"
      dashboard: /ovens
`;
const RECORDING = JSON.stringify({ groups: [{ name: "more", rules: [{ record: HOSTILE.script, expr: "up" }] }] });

export default async function ruleFiles(browser) {
  const page = await browser.open("/alerts/import");
  const press = (name) => Promise.all([page.waitForEvent("load"), page.getByRole("button", { name, exact: true }).click()]);
  const files = [ALERTING, RECORDING].map((text, at) => ({ name: `${at}.yml`, mimeType: "text/yaml", buffer: Buffer.from(text) }));
  await page.locator("#rule-files").setInputFiles(files);
  await page.waitForFunction(() => document.querySelector("textarea[name=rules]").value !== "");
  await browser.judge(page, "import-rules");
  await page.getByLabel(/^Notify/).selectOption("chat");
  await press("Import");
  check(await page.locator("#imported .badge").allTextContents().then(String) === "saved,skipped", "both files are read");
  await browser.judge(page, "imported-rules");

  const report = new URL(await page.getByRole("link", { name: "Oven is cold" }).getAttribute("href"), page.url());
  const form = `${report.origin}${report.pathname}/edit`;
  await page.goto(form);
  await press("Save");
  await page.goto(form);
  const expected = { version: "2", answers: "one\ntwo", "alert.annotations.dashboard": "/ovens", "alert.keep_firing_for": "5m", "alert.prometheus": "true" };
  for (const [name, value] of Object.entries(expected)) {
    check(await page.locator(`form.draft [name="${name}"]`).inputValue() === value, `${name} after saving`);
  }
  check(await page.getByLabel("Keep firing for").count() === 1, "the settings have controls");
  await page.getByText("Delete…").click();
  await press("Delete for everyone");
}
