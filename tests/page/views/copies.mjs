// Random edits, copies, cancels and deletions of dashboards, made in the browser and compared with a plain model.
import assert from "node:assert/strict";
import { Server } from "../server.mjs";

const SEED = Number(process.env.SEED ?? 1);
/** Rounds go on until each of these has happened. */
const WANTED = ["edit", "abandon", "duplicate", "remove", "move", "add", "range", "copy", "restore", "delete", "everywhere saved", "everywhere cancelled"];
/** Each service has this many logs, so a panel's number tells its filter. */
const COUNTS = [1, 2, 3, 4, 5, 6];
const EDITS = ["edit", "edit", "abandon", "duplicate", "remove", "move", "add", "range"];

let state = SEED;
const below = (bound) => { state = (state * 48_271) % 2_147_483_647; return state % bound; };
const pick = (all) => all[below(all.length)];

async function post(server, path, fields) {
  const response = await fetch(server.base + path, { method: "POST", body: new URLSearchParams({ action: "save", ...fields }), redirect: "manual" });
  assert.equal(response.status, 303, await response.text());
  return response.headers.get("location");
}

/** A dashboard is its path and its versions. A panel is its number, or the name of a shared report. */
class Model {
  boards = [];
  shared = { first: 1, second: 2 };
  /** The reports that were changed everywhere, but are not yet saved. */
  pending = {};
  missing = new Set(WANTED);

  numbers(panels, shared = this.shared) {
    return panels.map((panel) => shared[panel] ?? panel);
  }
}

const press = (page, name, within = page) => Promise.all([page.waitForEvent("load"), within.locator(`:is(a, button):text-is("${name}"):visible`).first().click()]);
const shown = async (page) => (await page.locator(".panel .big strong").allTextContents()).map(Number);

/** Makes one change in the editor, and the same in `panels`. */
async function change(page, model, panels, what) {
  const at = below(panels.length);
  const panel = page.locator(".panel").nth(at);
  const count = pick(COUNTS);
  const filter = page.locator("[name='query.filter']");
  if (what === "add" || panels.length === 0) {
    await press(page, "New chart");
    await press(page, "Funnel");
    await press(page, "Measure");
    await filter.fill(`service:s${count}`);
    await page.locator("[name='query.show']").selectOption("number");
    await press(page, "Apply");
    panels.push(count);
  } else if (what === "edit" || what === "abandon") {
    await press(page, "Edit", panel);
    const isShared = panels[at] in model.shared;
    assert.equal(await page.getByLabel("Everywhere").count(), Number(isShared), "only a shared panel asks");
    const isEverywhere = isShared && below(3) > 0;
    if (isShared) await page.getByLabel(isEverywhere ? "Everywhere" : "Only here").check();
    await filter.fill(`service:s${count}`);
    await press(page, what === "edit" ? "Apply" : "Cancel");
    if (what === "abandon") return;
    delete model.pending[panels[at]];
    if (isEverywhere) model.pending[panels[at]] = count;
    else panels[at] = count;
  } else if (what === "duplicate") {
    await press(page, "Duplicate", panel);
    panels.splice(at + 1, 0, model.numbers(panels, { ...model.shared, ...model.pending })[at]);
  } else if (what === "remove") {
    await panel.locator(".remove").click();
    delete model.pending[panels.splice(at, 1)[0]];
  } else if (what === "move") {
    await panel.locator(".move").press("ArrowLeft");
    if (at > 0) panels.splice(at - 1, 2, panels[at], panels[at - 1]);
  } else {
    await page.locator(".picker summary").click();
    await press(page, "Last 7 days");
  }
}

async function editPanels(page, model, board) {
  const panels = [...board.versions.at(-1)];
  await press(page, "Edit");
  for (let left = 1 + below(4); left > 0; left -= 1) {
    const what = pick(EDITS);
    if (panels.length > 0) model.missing.delete(what);
    await change(page, model, panels, what);
    assert.deepEqual(await shown(page), model.numbers(panels, { ...model.shared, ...model.pending }), `the editor after ${what}`);
  }
  const isSaved = below(2) > 0;
  await press(page, isSaved ? "Save" : "Cancel");
  if (isSaved) {
    board.versions.push(panels);
    Object.assign(model.shared, model.pending);
  }
  if (Object.keys(model.pending).length > 0) model.missing.delete(isSaved ? "everywhere saved" : "everywhere cancelled");
  model.pending = {};
}

async function round(page, model, base) {
  const board = pick(model.boards);
  const what = pick(["edit", "edit", "edit", "edit", "copy", "restore", "delete"]);
  await page.goto(base + board.path);
  if (what === "copy") {
    await page.getByTitle("More actions").evaluate((summary) => { summary.parentElement.open = true; });
    await press(page, "Save a copy");
    await press(page, "Save");
    model.boards.push({ path: new URL(page.url()).pathname, versions: [model.numbers(board.versions.at(-1))] });
  } else if (what === "restore" && board.versions.length > 1) {
    await page.goto(`${base}${board.path}/edit`);
    await page.getByText("Earlier versions").click();
    await press(page, `Version ${board.versions.length - 1}`);
    await press(page, "Save");
    board.versions.push(board.versions.at(-2));
  } else if (what === "delete" && model.boards.length > 2) {
    await page.goto(`${base}${board.path}/edit`);
    await page.getByText("Delete…").click();
    await press(page, "Delete for everyone");
    model.boards.splice(model.boards.indexOf(board), 1);
  } else {
    await editPanels(page, model, board);
    return;
  }
  model.missing.delete(what);
}

async function pictures(browser, page, base, path) {
  await page.goto(`${base}${path}/edit`);
  await page.getByLabel("Pickers").fill("service");
  await browser.judge(page, "copies-settings");
  await press(page, "Save");
  await press(page, "Edit");
  await press(page, "Duplicate");
  await page.locator(".several summary").click();
  await page.getByLabel("s2", { exact: true }).check();
  await press(page, "Show");
  assert.deepEqual(await shown(page), [0, 0, 2], "a picker filters the unsaved panels");
  await browser.judge(page, "copies-editor");
  await press(page, "Edit", page.locator(".panel").first());
  await browser.judge(page, "copies-shared-panel");
  await press(page, "Cancel");
  await press(page, "Cancel");
}

export default async function copies(browser, { binary }) {
  const server = await Server.startWith(binary, [], "");
  try {
    const logs = COUNTS.flatMap((count) => Array(count).fill({ type: "log", logger: `s${count}` }));
    await server.send(...logs);
    await server.until("the logs", async () => (await server.sql("select count(*) as n from messages"))[0].n === logs.length);
    const model = new Model();
    const layout = [];
    for (const [title, count] of Object.entries(model.shared)) {
      const path = await post(server, "/reports/-/new", { title, "query.kind": "measure", "query.show": "number", "query.filter": `service=s${count}` });
      layout.push({ report: path.split("/").at(-1), height: 1 });
    }
    const share = async (title) => {
      model.boards.push({ path: await post(server, "/dashboards/-/new", { title, layout: JSON.stringify(layout) }), versions: [["first", "second"]] });
    };
    await share("Shop");
    await share("Mail");
    const page = await browser.open("/dashboards", { base: server.base });
    page.on("dialog", () => assert.fail("the editor asks although nothing would be lost"));
    await pictures(browser, page, server.base, model.boards[0].path);
    model.boards[0].versions.push(["first", "second"]);
    const get = async (path) => (await fetch(server.base + path)).text();
    for (let at = 0; model.missing.size > 0; at += 1) {
      if (at % 5 === 4) await share(`Team ${at}`);
      await round(page, model, server.base);
      for (const { path, versions } of model.boards) {
        const found = [...(await get(path)).matchAll(/<strong title="(\d+)"/g)].map(([, number]) => Number(number));
        assert.deepEqual(found, model.numbers(versions.at(-1)), `${path} after round ${at} of seed ${SEED}`);
      }
    }
    assert.equal((await get("/reports")).match(/>Saved \D*\d/g).length, layout.length, "no panel has become a report");
  } finally {
    await server.stop();
  }
}
