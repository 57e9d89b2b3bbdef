// Live: messages of `/api/tail` as rows. The server filters, keeps the rate and renders the rows; here no more rows are kept than a
// person scrolls through, also while paused, and nothing is read while nobody looks.
import { onServer } from "./address.js";
import { create } from "./elements.js";
import { lineOfRow } from "./messages.js";
import { ended } from "./page.js";
import { localise } from "./time.js";

const AGAIN_FIRST_MS = 500;
const AGAIN_MOST_MS = 8000;
/** The most characters that are sent to be rendered at once. The server takes 2 MB. */
const RENDERED_CHARACTERS_MAX = 500_000;
/** The pause between two updates of the list, so that a busy service does not keep the browser busy. */
const UPDATE_PAUSE_MS = 200;

const section = document.querySelector("#live");
const body = section.querySelector("tbody");
const state = section.querySelector(".connection");
const counts = section.querySelector(".counts");
const pause = section.querySelector(".pause");
const waiting = section.querySelector(".waiting");
const rowsMax = Number(section.dataset.rows);

let isPaused = false;
let isFlushing = false;
/** What is not shown yet, the newest last: a message's `line`, or the reason for a `gap`. */
const pending = [];
/** How many messages came since the pause. */
let came = 0;
let connection;
let wait = AGAIN_FIRST_MS;
let timer;
let before;
/** The gap that nothing has followed yet, so that an outage is marked once however often connecting fails. */
let lastGap;

const say = (text, isOn) => {
  state.textContent = text;
  state.className = `connection ${isOn ? "on" : "off"}`;
};

const number = (value) => value.toLocaleString("en");

const gapRow = (why) => create("tr", { className: "missed" }, create("td", { colSpan: section.querySelectorAll("thead th").length }, why));

/** The rows of some lines, which the server renders for this page's search and columns. */
async function render(lines) {
  const response = await fetch(location.href, { method: "POST", body: lines.join("\n") });
  if (ended(response) || !response.ok) throw new Error(`the server returned ${response.status}`);
  const table = new DOMParser().parseFromString(await response.text(), "text/html").querySelector("tbody");
  localise(table);
  for (const [at, row] of [...table.rows].entries()) lineOfRow.set(row, lines[at]);
  return [...table.rows];
}

/** Takes the oldest of what is pending, and returns its rows: one gap, or the messages up to the next. */
async function nextRows() {
  if (pending[0].gap) return [gapRow(pending.shift().gap)];
  const lines = [pending.shift().line];
  let characters = lines[0].length;
  while (pending[0]?.line && characters + pending[0].line.length <= RENDERED_CHARACTERS_MAX) {
    characters += pending[0].line.length;
    lines.push(pending.shift().line);
  }
  try {
    return await render(lines);
  } catch (error) {
    return [gapRow(`${number(lines.length)} of the logs could not be shown: ${error.message}`)];
  }
}

async function flush() {
  if (isFlushing) return;
  isFlushing = true;
  while (!isPaused && pending.length > 0) {
    const rows = await nextRows();
    // Rows that were on their way must not move what the reader has just paused.
    if (isPaused) await new Promise((resolve) => pause.addEventListener("click", resolve, { once: true }));
    body.prepend(...rows.reverse());
    // One more row is kept, for the gap after a batch that fills the list.
    while (body.rows.length > rowsMax + 1) body.lastElementChild.remove();
    await new Promise((resolve) => setTimeout(resolve, UPDATE_PAUSE_MS));
  }
  isFlushing = false;
}

function take(item) {
  if (item.gap && item.gap === lastGap) return;
  lastGap = item.isLasting ? item.gap : undefined;
  pending.push(item);
  if (pending.length > rowsMax + 1) pending.shift();
  if (isPaused && item.line) waiting.textContent = `${number((came += 1))} waiting`;
}

const tooFast = (count) => ({ gap: `${count ? number(count) : "Some"} of the logs arrived too fast to be shown here` });

/** Says each second how many messages match, and marks the place of those that the rate left out. */
function count(live) {
  const since = (key) => live[key] - (before?.[key] ?? 0);
  if (since("skipped") > 0) take(tooFast(since("skipped")));
  counts.textContent = `${number(since("matched"))} matching per second`;
  before = live;
}

function read(line) {
  const item = JSON.parse(line);
  if (item.live) count(item.live);
  else if (item.gap) take({ gap: item.gap });
  else if (item.missed_batches) take(tooFast(item.missed_messages));
  else take({ line });
}

async function connect() {
  clearTimeout(timer);
  connection?.abort();
  if (document.hidden) return;
  const mine = (connection = new AbortController());
  before = undefined;
  const address = onServer("/api/tail");
  address.searchParams.set("filter", section.dataset.filter);
  address.searchParams.set("rate", section.dataset.rows);
  try {
    const response = await fetch(address, { signal: mine.signal });
    if (ended(response)) return;
    if (!response.ok) throw new Error((await response.json()).error?.message ?? response.statusText);
    say("Connected", true);
    wait = AGAIN_FIRST_MS;
    const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
    let rest = "";
    for (;;) {
      const { done, value } = await reader.read();
      if (done) break;
      const lines = (rest + value).split("\n");
      rest = lines.pop();
      for (const line of lines) if (line) read(line);
      flush();
    }
    throw new Error("the server has stopped");
  } catch (error) {
    if (mine.signal.aborted) return;
    say(`Not connected: ${error.message}. Reconnecting…`, false);
    take({ gap: "Logs that arrive while disconnected are not shown", isLasting: true });
    flush();
    timer = setTimeout(connect, wait);
    wait = Math.min(2 * wait, AGAIN_MOST_MS);
  }
}

pause.addEventListener("click", () => {
  isPaused = !isPaused;
  pause.textContent = isPaused ? "Go on" : "Pause";
  pause.setAttribute("aria-pressed", String(isPaused));
  came = 0;
  waiting.textContent = "";
  flush();
});

// An open row would be pushed out of sight.
body.addEventListener("metlog:opened", () => {
  if (!isPaused) pause.click();
});

document.addEventListener("visibilitychange", () => {
  // While the tab is hidden, `connect` only ends the connection.
  connect();
  if (!document.hidden) return;
  say("Paused while the tab is hidden", false);
  take({ gap: "Logs that arrived while the tab was hidden are not shown", isLasting: true });
});

connect();
