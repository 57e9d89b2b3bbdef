// Every form keeps what was typed through a cut network and an ended session, and acts once if it is sent twice.
import assert from "node:assert/strict";
import { spawnSync } from "node:child_process";
import { readdirSync } from "node:fs";
import { join } from "node:path";
import { holdRefresh } from "../browser.mjs";
import { Server } from "../server.mjs";

const PASSWORD = "made up";
const RULES = "groups:\n- name: ovens\n  rules:\n  - alert: Cold\n    expr: heat < 100\n";

const control = (page, name) => page.locator(`:is(a, button, summary):text-is("${name}"):visible`).first();
const field = (page, name) => page.locator(`[name="${name}"]:not([type=hidden])`).last();
const press = (page, name) => Promise.all([page.waitForEvent("load"), control(page, name).click()]);
const titles = (page) => page.locator(".panel h2").allTextContents();

/** Each form: its page, which is a path or one that an earlier form has led to, the links to follow there, what is
 * typed, and its button. `opens` is a click that shows the form without loading a page. */
const FORMS = [
  { name: "report", at: "/reports/-/new", typed: { title: "Answer", sql: "select 42 as n" }, button: "Save" },
  { name: "changed report", at: "report", links: ["Edit"], typed: { sql: "select 43 as n" }, button: "Save" },
  { name: "alert", at: "/alerts/new?sql=select+1+as+n&alert.receiver=chat", typed: { title: "Quiet" }, button: "Save" },
  { name: "import", at: "/alerts/import", typed: { rules: RULES, receiver: "chat" }, button: "Import" },
  { name: "silence", at: "/alerts", links: ["Silence"], typed: { reason: "Moving", until: "3h" }, button: "Silence" },
  { name: "end of a silence", at: "/alerts", button: "End now" },
  { name: "test notification", at: "/alerts", button: "Send a test" },
  { name: "dashboard", at: "/dashboards/-/new", typed: { title: "Shop" }, button: "Save" },
  { name: "chart", at: "dashboard", links: ["Add a chart"], typed: { title: "Logs" }, button: "Save" },
  { name: "menu of dashboards", at: "/messages/chart", opens: "Add to dashboard", typed: { title: "More" }, button: "Shop" },
  { name: "panels", at: "dashboard", links: ["Edit", "Duplicate"], button: "Save" },
  { name: "decisions", at: "/exceptions", typed: { chosen: true }, button: "Ignore selected" },
  { name: "decision", at: "/exceptions?status=ignored", button: "Reopen" },
  { name: "deletion", at: "report", links: ["Edit"], opens: "Delete…", button: "Delete for everyone" },
  { name: "restoring", at: "report", button: "Restore" },
];

async function logIn(page, user) {
  await page.waitForURL(/\/login/);
  await field(page, "user").fill(user);
  await field(page, "password").fill(PASSWORD);
  await press(page, "Log in");
}

async function type(page, typed) {
  for (const [name, value] of Object.entries(typed)) {
    if (value === true) await field(page, name).check();
    else if (await field(page, name).evaluate(({ tagName }) => tagName === "SELECT")) await field(page, name).selectOption(value);
    else await field(page, name).fill(value);
  }
}

async function assertHas(page, typed, when) {
  for (const [name, value] of Object.entries(typed)) {
    assert.equal(value === true ? await field(page, name).isChecked() : await field(page, name).inputValue(), value, `${name} ${when}`);
  }
}

async function chooseRange(page, label) {
  await page.locator(".picker summary").click();
  await press(page, label);
}

/** Every change of a saved item is one more file. */
function effects(server) {
  const files = readdirSync(join(server.folder, "data/warehouse"), { recursive: true });
  const versions = files.filter((file) => /^saved\/(?!submissions).*\.toml$/.test(file));
  return versions.length + server.notifications.filter(({ text }) => text.includes("Test notification")).length;
}

async function withstands(page, server, { name, at, links = [], opens, typed = {}, button }, reached) {
  const show = async () => {
    await holdRefresh(page);
    if (opens) await control(page, opens).click();
    await control(page, button).waitFor();
  };
  await page.goto(reached[at] ?? server.base + at);
  for (const link of links) await press(page, link);
  await show();
  await type(page, typed);
  const before = effects(server);

  await page.context().setOffline(true);
  await control(page, button).click();
  await page.locator(".form-note", { hasText: "cannot be reached" }).waitFor();
  await page.context().setOffline(false);
  await assertHas(page, typed, `of the ${name} without a network`);

  await page.context().clearCookies();
  await control(page, button).click();
  await logIn(page, "al");
  if (name === "panels") await page.locator(".panel").nth(2).waitFor();
  await page.waitForLoadState();
  await show();
  await assertHas(page, typed, `of the ${name} after the login`);
  assert.equal(effects(server), before, `the ${name} is not yet sent`);

  // The server gets the request twice, as when the first response is lost.
  const [request] = await Promise.all([
    page.waitForRequest((it) => it.method() === "POST" && it.isNavigationRequest()),
    page.waitForEvent("load"),
    control(page, button).dblclick(),
  ]);
  const headers = { "content-type": "application/x-www-form-urlencoded" };
  assert.ok((await page.request.post(request.url(), { data: request.postData(), headers })).ok(), `the ${name} is sent again`);
  assert.equal(effects(server), before + 1, `the ${name} acts once`);
  reached[name] = page.url();
}

async function survivesMoving(browser, page, base) {
  const typed = { title: "Top", sql: "select value from range(9) limit :n" };
  await page.goto(`${base}/reports/-/new`);
  await assertHas(page, { title: "" }, "after an earlier report was saved");
  await type(page, typed);
  await chooseRange(page, "Last 7 days");
  await assertHas(page, { ...typed, from: "-7d" }, "in another range");
  await browser.judge(page, "form-restored");

  await press(page, "Preview");
  await type(page, { "parameters.n.default": "3" });
  await press(page, "Dashboards");
  await page.goBack();
  await assertHas(page, typed, "after Back");
  await page.reload();
  await press(page, "Save");
  assert.equal(await page.locator("#result table.data tbody tr").count(), 3, "the parameter's default was kept too");

  await type(page, { n: "5" });
  await chooseRange(page, "Last 30 days");
  await assertHas(page, { n: "5" }, "of a report in another range");
  await press(page, "Discard");
  await assertHas(page, { n: "3" }, "once it is discarded");
}

async function survivesTabs(page, dashboard) {
  const typed = { title: "Steps", "query.filter": "service:shop" };
  await page.goto(dashboard);
  await press(page, "Edit");
  const saved = await titles(page);
  await press(page, "Duplicate");
  await press(page, "New chart");
  await type(page, typed);
  await press(page, "Funnel");
  await assertHas(page, typed, "in the tab Funnel");
  await press(page, "Measure");
  await press(page, "Preview");
  await page.reload();
  await page.locator("[data-carried]").waitFor({ state: "attached" });
  await page.waitForLoadState();
  await press(page, "Apply");
  assert.deepEqual(await titles(page), [saved[0], ...saved, "Steps"]);
  await press(page, "Cancel");
  await press(page, "Edit");
  assert.deepEqual(await titles(page), saved, "Cancel forgets the panels");
}

async function noticesConflicts(browser, page, report) {
  const form = `${report.split("?")[0]}/edit`;
  await page.goto(form);
  await type(page, { title: "Mine" });
  const version = await page.locator("[name=version]").inputValue();
  await page.request.post(form, { form: { action: "save", version, title: "Theirs", from: "-1h", sql: "select 43 as n" } });
  await page.reload();
  await press(page, "Save");
  assert.deepEqual(await page.locator(".changes td").allInnerTexts().then((all) => all.map((it) => it.trim())), ["title", "Answer", "Theirs"]);
  await browser.judge(page, "form-conflict");
  await press(page, "Cancel");
}

async function explore(page, base) {
  const editor = page.locator(".editor .cm-content");
  const write = async (text) => {
    await editor.click();
    await page.keyboard.press("Control+A");
    await page.keyboard.insertText(text);
  };
  await page.goto(`${base}/explore?sql=select+1+as+ran`);
  await write("select 2 as typed");
  for (const [when, move] of Object.entries({
    "in another range": () => chooseRange(page, "Last 7 days"),
    "after reloading": () => page.reload(),
    "after PromQL": () => press(page, "PromQL").then(() => press(page, "SQL")),
  })) {
    await move();
    assert.equal(await editor.textContent(), "select 2 as typed", when);
  }

  await control(page, "Run").click();
  await page.locator("#result:not([aria-busy]) .sum").waitFor();
  await page.context().setOffline(true);
  await control(page, "Run").click();
  await page.locator("#result .fault").waitFor();
  await page.context().setOffline(false);
  assert.equal(await page.locator("#result :is(table, a)").count(), 0, "a failed run leaves no earlier rows");

  await write("select 3 as private");
  await page.context().clearCookies();
  await page.reload();
  await logIn(page, "bob");
  assert.equal(await editor.textContent(), "select 2 as typed", "the next user gets only the address");
  assert.ok(!(await page.evaluate(() => JSON.stringify(window.sessionStorage))).includes("private"));
  assert.ok(!(await page.locator("#history").textContent()).includes("ran"), "nor the history");
}

export default async function forms(browser, { binary }) {
  const password = spawnSync(binary, ["password"], { input: `${PASSWORD}\n`, encoding: "utf8" }).stdout;
  const users = ["al", "bob"].map((name) => `[[access.users]]\nname = "${name}"\nrole = "admin"\n${password}`);
  const server = await Server.startWith(binary, [], users.join(""));
  try {
    await server.send({ type: "log", logger: "shop", severity: 3, payload: "failed", fields: { stack: "Error: no\n    at pay (/app/a.js:1:2)" } });
    const page = await browser.open("/reports", { base: server.base });
    page.on("dialog", (dialog) => dialog.accept());
    await logIn(page, "al");

    const reached = {};
    for (const form of FORMS) {
      await withstands(page, server, form, reached).catch((cause) => { throw new Error(`${form.name}: ${cause.stack}`); });
    }
    await survivesMoving(browser, page, server.base);
    await survivesTabs(page, reached.dashboard);
    await noticesConflicts(browser, page, reached.report);
    await explore(page, server.base);
  } finally {
    await browser.context.setOffline(false);
    await browser.context.clearCookies();
    await server.stop();
  }
}
