// Live: the newest messages that have arrived since the time in the page's address. `/api/tail` brings them at once, and the stored
// rows fill in whatever it left out. The server filters and renders; nothing is read while nobody looks.
import { onServer } from "./address.js";
import { create } from "./elements.js";
import { lineOfRow } from "./messages.js";
import { ended } from "./page.js";
import { localise, readable } from "./time.js";

const AGAIN_FIRST_MS = 500;
const AGAIN_MOST_MS = 8000;
/** The tail reports its counts each second, so this much silence means that the network is gone. */
const SILENCE_MAX_MS = 15_000;
/** The most characters that are sent to be rendered at once. The server takes 2 MB. */
const RENDERED_CHARACTERS_MAX = 500_000;
/** The pause between two updates of the list, so that a busy service does not keep the browser busy. */
const UPDATE_PAUSE_MS = 200;
/** The stored rows are read again after this long if that has failed. */
const RETRY_MS = 3000;
/** And after this long in any case, because the tail does not know of every listener that stores rows. */
const CHECK_MS = 15_000;
/** In a large warehouse, those checks take no more than this share of the time. */
const CHECK_SHARE = 1 / 30;

const section = document.querySelector("#live");
const body = section.querySelector("tbody");
const state = section.querySelector(".connection");
const counts = section.querySelector(".counts");
const pause = section.querySelector(".pause");
const waiting = section.querySelector(".waiting");
const problem = section.querySelector(".problem");
const rowsMax = Number(section.dataset.rows);
const { since } = section.dataset;

const olderLink = create("a", {});
const olderCell = create("td", { colSpan: section.querySelectorAll("thead th").length }, "Only the newest logs are kept here. ", olderLink);
const olderRow = create("tr", { className: "missed" }, olderCell);

/** The list, the newest first. An entry has a `row`, the times `received` and `at`, and a `key` that both sources agree on. */
let entries = [];
/** The newest entry that no longer fits into the list. */
let dropped;
/** The tail's lines that are not rendered yet, the newest last. */
const pending = [];
/** How often the tail may have left something out, and how many of those gaps the stored rows have filled. */
let gaps = new URLSearchParams(location.search).has("since") ? 1 : 0;
let filled = 0;
let isPaused = false;
let connection;
let wait = AGAIN_FIRST_MS;
let timer;

const say = (text, isOn) => {
  state.textContent = text;
  state.className = `connection ${isOn ? "on" : "off"}`;
};

const number = (value) => value.toLocaleString("en");
const sleep = (ms) => new Promise((resolve) => setTimeout(resolve, ms));
const second = (micros) => readable(new Date(micros / 1000).toISOString().replace(/\.\d+/, ""));
const newestFirst = (one, other) => other.received - one.received || other.at - one.at || one.key.localeCompare(other.key);

/** An address with this page's parameters, some of them changed. */
function withParameters(address, changes) {
  address.search = location.search;
  for (const [name, value] of Object.entries(changes)) address.searchParams.set(name, value);
  return address;
}

/** Brings the table up to date. The rows that stay are not touched, so they keep their focus and selection. */
function draw() {
  if (isPaused) {
    const count = entries.filter(({ row }) => row.parentNode !== body).length;
    waiting.textContent = count > 0 ? `${number(count)}${count === rowsMax ? " or more" : ""} waiting` : "";
    return;
  }
  waiting.textContent = "";

  const kept = new Set(entries.map(({ row }) => row));
  for (const row of [...body.rows]) {
    const isOpened = row.classList.contains("opened") && row.previousElementSibling?.querySelector("button.open[aria-expanded=true]");
    if (!kept.has(row) && !isOpened && row !== olderRow) row.remove();
  }

  if (dropped) {
    olderLink.href = withParameters(onServer("/live/older"), { received: dropped.received, at: dropped.at });
    olderLink.textContent = `Show those that arrived from ${second(since)} to ${second(dropped.received)}`;
    if (olderRow.parentNode !== body) body.append(olderRow);
  }

  let below = dropped ? olderRow : null;
  for (const { row } of entries.toReversed()) {
    if (row.parentNode !== body) body.insertBefore(row, below);
    below = row;
  }
}

/** Adds the entries that the list lacks. `cut` is the newest one that the server has left out, if any. */
function merge(found, cut) {
  const known = new Set(entries.map(({ key }) => key));
  entries = [...entries, ...found.filter(({ key }) => !known.has(key))].sort(newestFirst);
  [dropped] = [dropped, cut, entries[rowsMax]].filter(Boolean).sort(newestFirst);
  if (dropped) entries = entries.filter((entry) => newestFirst(entry, dropped) < 0);
  draw();
}

/** Asks for a table of rows, and returns the document and an entry for each row. */
async function load(address, options) {
  const response = await fetch(address, options);
  const text = await response.text();
  if (ended(response) || !response.ok) throw new Error(text || `the server returned ${response.status}`);
  const page = new DOMParser().parseFromString(text, "text/html");
  localise(page);

  const twins = new Map();
  const found = [...page.querySelector("tbody").rows].map((row) => {
    const { at, received, id } = Object.fromEntries(new URL(row.querySelector("a.row").href).searchParams);
    // Two messages can agree in everything, and are still two.
    const name = `${at} ${id}`;
    twins.set(name, (twins.get(name) ?? 0) + 1);
    return { row, at, received, key: `${name} ${twins.get(name)}` };
  });
  return { page, found };
}

/** Shows the oldest of the pending lines. */
async function render(signal) {
  const lines = [pending.shift()];
  let characters = lines[0].length;
  while (pending.length > 0 && characters + pending[0].length <= RENDERED_CHARACTERS_MAX) {
    characters += pending[0].length;
    lines.push(pending.shift());
  }

  const { found } = await load(location.href, { method: "POST", body: lines.join("\n"), signal });
  for (const [at, { row }] of found.entries()) lineOfRow.set(row, lines[at]);
  merge(found);
}

async function keepRendering(signal) {
  while (!signal.aborted) {
    if (pending.length > 0) await render(signal).catch(() => { gaps += 1; });
    await sleep(UPDATE_PAUSE_MS);
  }
}

function warn(why) {
  const text = why ? `Some logs may be missing here: ${why}` : "";
  if (problem.textContent !== text) problem.replaceChildren(...text ? [create("p", { className: "banner warn" }, text)] : []);
}

/** Fills all gaps so far from the stored rows, or else says why not. Returns true if it has. */
async function fill(signal) {
  const asked = gaps;
  try {
    const { page, found } = await load(withParameters(onServer("/live/stored"), { since: dropped?.received ?? since }), { signal });
    const { cut, partial } = page.querySelector(".stored").dataset;
    merge(found, cut === undefined ? undefined : found.at(-1));
    warn(partial);
    if (!partial) filled = asked;
    return !partial;
  } catch (error) {
    if (!signal.aborted && filled < gaps) warn(error.message);
    return false;
  }
}

async function keepFilling(signal) {
  while (!signal.aborted) {
    const asked = gaps;
    const began = performance.now();
    const isFilled = await fill(signal);
    const took = performance.now() - began;
    const due = began + (isFilled ? Math.max(CHECK_MS, took / CHECK_SHARE) : RETRY_MS);

    // A flood has a gap in every second, and must not keep the server at this query.
    await sleep(took);
    while (gaps === asked && performance.now() < due && !signal.aborted) await sleep(UPDATE_PAUSE_MS);
  }
}

/** Reads the tail until it ends, and calls `heard` whenever something comes. */
async function read(response, heard) {
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let before = { matched: 0, skipped: 0 };
  let rest = "";
  for (;;) {
    const { done, value } = await reader.read();
    if (done) return;
    heard();

    const lines = (rest + value).split("\n");
    rest = lines.pop();
    for (const line of lines.filter(Boolean)) {
      const { live, missed_batches: missed } = JSON.parse(line);
      if (live) {
        counts.textContent = `${number(live.matched - before.matched)} matching per second`;
        if (live.skipped > before.skipped) gaps += 1;
        before = live;
      } else if (missed === undefined) {
        pending.push(line);
      } else {
        gaps += 1;
      }
    }
    if (pending.splice(0, pending.length - rowsMax).length > 0) gaps += 1;
  }
}

async function connect() {
  clearTimeout(timer);
  connection?.abort();
  if (document.hidden) return;
  const mine = (connection = new AbortController());
  let silence;
  const heard = () => {
    clearTimeout(silence);
    silence = setTimeout(() => mine.abort(new Error("the server does not respond")), SILENCE_MAX_MS);
  };

  const address = onServer("/api/tail");
  address.searchParams.set("filter", section.dataset.filter);
  address.searchParams.set("rate", section.dataset.rows);
  try {
    heard();
    const response = await fetch(address, { signal: mine.signal });
    if (ended(response)) return;
    if (!response.ok) throw new Error((await response.json()).error?.message ?? response.statusText);
    say("Connected", true);
    wait = AGAIN_FIRST_MS;

    // The stored rows are read once the tail runs, so that no message falls between the two.
    keepFilling(mine.signal);
    keepRendering(mine.signal);
    await read(response, heard);
    throw new Error("the server has stopped");
  } catch (error) {
    gaps += 1;
    if (mine !== connection || document.hidden) return;
    say(`Not connected: ${error.message}. Reconnecting…`, false);
    timer = setTimeout(connect, wait);
    wait = Math.min(2 * wait, AGAIN_MOST_MS);
  } finally {
    clearTimeout(silence);
    mine.abort();
    counts.textContent = "";
  }
}

pause.addEventListener("click", () => {
  isPaused = !isPaused;
  pause.textContent = isPaused ? "Go on" : "Pause";
  pause.setAttribute("aria-pressed", String(isPaused));
  draw();
});

// An open row would be pushed out of sight.
body.addEventListener("metlog:opened", () => {
  if (!isPaused) pause.click();
});

document.addEventListener("visibilitychange", () => {
  // While the tab is hidden, `connect` only ends the connection.
  connect();
  say(document.hidden ? "Paused while the tab is hidden" : "Connecting…", false);
});

// With the time in the address, a reload, Back and a new login all return to this list.
history.replaceState(history.state, "", withParameters(new URL(location.href), { since }));
connect();
