// Explore: the editor, running and cancelling, history, and what is inserted by a click.
import { onServer } from "./address.js";
import { USER } from "./drafts.js";
import { create } from "./elements.js";
import { typedInto } from "./forms.js";
import { ended, enliven } from "./page.js";
import { completer } from "./promql.js";
import { readable } from "./time.js";

const HISTORY_MAX = 100;
/** How often what has come of a result is shown. */
const SHOW_INTERVAL_MS = 120;

const form = document.querySelector("form.query");
const textarea = form.querySelector("textarea");
const is_promql = textarea.name === "promql";
const typed = typedInto(form);
/** Each user of a browser has a history of their own. */
const HISTORY_KEY = `metlog.history${is_promql ? ".promql" : ""}${USER && ` of ${USER}`}`;
const run_button = form.querySelector("button.primary");
const cancel_button = form.querySelector("[data-cancel]");
const elapsed = form.querySelector(".elapsed");
const result = document.getElementById("result");

/** The editor; until it is there, and where it cannot be, the text area. */
let editor = {
  chosen: () => ({ text: textarea.value, line: 0, column: 0 }),
  set: (text) => { textarea.value = text; },
  insert: (text) => { textarea.setRangeText(text); textarea.focus(); },
  mark: () => {},
  focus: () => textarea.focus(),
};

let running = null;

/** Shows HTML of the server in the place of the result. */
function show(html) {
  result.innerHTML = html;
}

/** Sets a parameter in the addresses of some links.
 * @param {string} selector
 * @param {string} name
 * @param {string} value */
function setInLinks(selector, name, value) {
  for (const link of document.querySelectorAll(selector)) {
    const address = new URL(link.href);
    address.searchParams.set(name, value);
    link.href = address.href;
  }
}

/** Makes the controls of the time range keep a query. The server wrote them for the one that the page was loaded with.
 * @param {string} text */
function keepInPicker(text) {
  setInLinks(".when a", textarea.name, text);
  const picker = document.querySelector(".when form");
  picker.elements[textarea.name]?.remove();
  picker.append(create("input", { type: "hidden", name: textarea.name, value: text }));
}

/** Runs a query and shows its result as it comes. Leaving the page, or cancelling, ends it on the server too.
 * @param {{text: string, line: number, column: number}} chosen What to run, and where it begins in the editor. */
async function run(chosen, keepAddress = false) {
  if (!chosen.text.trim()) return;
  running?.abort();
  const mine = new AbortController();
  running = mine;
  const address = new URL(location.href);
  address.searchParams.set(textarea.name, chosen.text);
  if (!keepAddress && address.href !== location.href) history.pushState(null, "", address);
  if (!keepAddress) typed.apply({ [textarea.name]: [chosen.text] });
  keepInPicker(chosen.text);
  const began = performance.now();
  const tick = setInterval(() => { elapsed.textContent = `${((performance.now() - began) / 1000).toFixed(1)} s`; }, 100);
  run_button.disabled = true;
  cancel_button.hidden = false;
  result.setAttribute("aria-busy", "true");
  editor.mark(0, 0, "");
  let html = "";
  let shown = 0;
  try {
    const response = await fetch(onServer(`/explore/result${address.search}`), { signal: mine.signal });
    if (ended(response)) return;
    if ([502, 503, 504].includes(response.status)) throw new Error(`status ${response.status}`);
    const pieces = response.body.pipeThrough(new TextDecoderStream()).getReader();
    for (;;) {
      const { done, value } = await pieces.read();
      if (done) break;
      html += value;
      if (performance.now() - shown < SHOW_INTERVAL_MS) continue;
      show(html);
      shown = performance.now();
    }
    show(html);
  } catch (error) {
    if (running !== mine) return;
    // The rows and downloads of the previous query are no result of this one.
    show(html);
    const text = mine.signal.aborted ? "Cancelled. The query was stopped on the server." : `The server could not be reached: ${error.message}`;
    result.append(create("p", { className: mine.signal.aborted ? "banner warn" : "fault", role: "alert" }, text));
  } finally {
    clearInterval(tick);
    if (running === mine) {
      running = null;
      elapsed.textContent = "";
      run_button.disabled = false;
      cancel_button.hidden = true;
      result.removeAttribute("aria-busy");
    }
  }
  enliven(result);
  settle(chosen);
}

/** Marks the error, if there is one, and notes the query in the history. */
function settle(chosen) {
  const fault = result.querySelector(".fault[data-line]");
  if (fault) {
    const line = Number(fault.dataset.line);
    editor.mark(line + chosen.line, Number(fault.dataset.column) + (line === 1 ? chosen.column : 0), fault.querySelector(".message").textContent);
  }
  const sum = result.querySelector(".sum");
  // A relative time range has moved on since the page was loaded.
  if (sum) for (const end of ["from", "to"]) setInLinks("a.permalink", end, sum.dataset[end]);
  remember({ sql: chosen.text, at: Date.now(), rows: sum ? Number(sum.dataset.rows) : null, ms: Number(sum?.dataset.ms ?? 0) });
}

function remembered() {
  try {
    const list = JSON.parse(localStorage.getItem(HISTORY_KEY) ?? "[]");
    return Array.isArray(list) ? list : [];
  } catch {
    return [];
  }
}

function remember(entry) {
  const list = [entry, ...remembered().filter(({ sql }) => sql !== entry.sql)].slice(0, HISTORY_MAX);
  try {
    localStorage.setItem(HISTORY_KEY, JSON.stringify(list));
  } catch {
    // The browser's store is full or off: there is no history then.
  }
  list_history();
}

function list_history() {
  const panel = document.getElementById("history");
  const list = remembered();
  panel.hidden = list.length === 0;
  panel.querySelector("ol").replaceChildren(...list.map(({ sql, at, rows, ms }) => {
    const button = create("button", { type: "button", title: sql }, sql.replace(/\s+/g, " ").slice(0, 160));
    button.addEventListener("click", () => editor.set(sql));
    const note = `${readable(new Date(at).toISOString()).slice(0, 19)} · ${rows === null ? "failed" : `${rows} ${rows === 1 ? "row" : "rows"}, ${ms} ms`}`;
    return create("li", {}, button, create("span", { className: "note" }, note));
  }));
}

form.addEventListener("submit", (event) => {
  event.preventDefault();
  run(editor.chosen());
});
cancel_button.addEventListener("click", () => running?.abort());
document.addEventListener("keydown", (event) => {
  if (event.key === "Escape" && running) running.abort();
});
window.addEventListener("popstate", () => {
  const sql = new URL(location.href).searchParams.get(textarea.name);
  if (sql === null) return location.reload();
  typed.keep();
  textarea.value = sql;
  typed.open();
  editor.set(textarea.value);
  run({ text: sql, line: 0, column: 0 }, true);
});
// The other language's tab leads back to this one without a query.
const languages = document.querySelector("nav[aria-label=Language]");
languages.addEventListener("click", () => typed.handOver(languages.querySelector("[aria-current]").href, { [textarea.name]: [textarea.value] }));
document.querySelector(".explore").addEventListener("click", (event) => {
  const button = event.target.closest("[data-insert]");
  if (button) editor.insert(button.dataset.insert);
});
document.querySelector(".find")?.addEventListener("input", (event) => {
  const wanted = event.target.value.trim().toLowerCase();
  for (const row of document.querySelectorAll(".functions > div")) row.hidden = !row.textContent.toLowerCase().includes(wanted);
});
document.querySelector("[data-clear]").addEventListener("click", () => {
  localStorage.removeItem(HISTORY_KEY);
  list_history();
});
list_history();

const [{ edit }, schema] = await Promise.all([
  import("./vendor/editor.js"),
  is_promql ? { complete: completer([...document.querySelectorAll(".functions button")].map((button) => button.textContent), { ...form.dataset }) }
    : fetch(onServer("/explore/schema")).then((response) => (response.ok ? response.json() : { tables: [], functions: [] })),
]);
editor = edit(textarea, schema, () => run(editor.chosen()));
if (result.querySelector(".sum, .fault")) settle({ text: textarea.defaultValue, line: 0, column: 0 });
