// What every view needs: times in the reader's zone, charts, the time range, light and dark, and loading again.
import { narrow, onServer, pathOf } from "./address.js";
import { calendar } from "./calendar.js";
import { chart, markDeploys } from "./chart.js";
import { create } from "./elements.js";
import { keepForms } from "./forms.js";
import "./menus.js";
import { openRowsOnClick } from "./messages.js";
import { redrawOnChange } from "./redraw.js";
import { refreshEvery } from "./refresh.js";
import { focusResultsOfSearch } from "./results.js";
import "./search.js";
import { localise, offerAges, rememberZone } from "./time.js";

/** Goes to the same view with another time range, given in seconds. */
function choose(from, to) {
  const address = new URL(location.href);
  narrow(address, Math.round(from * 1000), Math.round(to * 1000));
  address.searchParams.delete(document.querySelector(".picker").getAttribute("data-paging") ?? "");
  // As a link, so that a dashboard's editor can take its unsaved panels along.
  document.body.appendChild(create("a", { href: address.href, hidden: true })).click();
}

let isAsking = false;

/** Gives the charts the deploys that came with the page, or else asks for them. */
async function findDeploys() {
  const given = document.querySelector("[data-deploys]")?.getAttribute("data-deploys");
  const address = document.querySelector("[data-deploys-at]")?.getAttribute("data-deploys-at");
  if (given) markDeploys(JSON.parse(given));
  if (given || !address || isAsking) return;
  isAsking = true;
  try {
    const response = await fetch(address);
    if (response.ok) markDeploys(await response.json());
  } catch {
    // The charts are right without them.
  }
  isAsking = false;
}

/** Makes a checkbox tick all those of its form that have the name in its `data-all`.
 * @param {HTMLInputElement} box */
function selectAll(box) {
  box.parentElement.hidden = false;
  box.addEventListener("change", () => {
    for (const other of box.form.elements) if (other.name === box.dataset.all) other.checked = box.checked;
  });
}

/** Brings what the server sent to life.
 * @param {ParentNode} root */
export function enliven(root) {
  localise(root);
  keepForms(root);
  for (const box of root.querySelectorAll("input[data-all]")) selectAll(box);
  for (const figure of root.querySelectorAll("figure[data-chart]")) chart(figure, choose);
  if (root.querySelector("figure[data-chart]")) findDeploys();
}

function picker() {
  const details = document.querySelector(".picker");
  details.addEventListener("toggle", () => calendar(details.querySelector(".calendar")), { once: true });
}

function theme() {
  const button = document.querySelector("button.theme");
  button.hidden = false;
  button.addEventListener("click", () => {
    const isDark = getComputedStyle(document.documentElement).colorScheme === "dark"
      || (document.documentElement.dataset.theme === undefined && matchMedia("(prefers-color-scheme: dark)").matches);
    document.documentElement.dataset.theme = isDark ? "light" : "dark";
    localStorage.setItem("theme", document.documentElement.dataset.theme);
    document.dispatchEvent(new Event("metlog:theme"));
  });
}

/** True where a session has ended: the page is loaded again, which leads to the login and back here.
 * @param {Response} response */
export function ended(response) {
  if (response.status !== 401) return false;
  location.reload();
  return true;
}

// Links from when these cards were on the overview.
const isMoved = /^#(ledger|listeners|sinks|journal|warehouse|senders|by-(type|logger|table))$/.test(location.hash) && !document.querySelector(location.hash);
if (isMoved && ["/", "/overview"].includes(pathOf(location.href))) location.replace(onServer(`/overview/pipeline${location.search}${location.hash}`));
const chosen = localStorage.getItem("theme");
if (chosen) document.documentElement.dataset.theme = chosen;
rememberZone();
offerAges();
picker();
theme();
document.addEventListener("keydown", (event) => {
  const box = document.querySelector("main :is(input[type=search], [data-search])");
  if (event.key !== "/" || !box || event.composedPath().some((it) => it.matches?.("input, textarea, select, [contenteditable]"))) return;
  event.preventDefault();
  box.focus();
});
enliven(document);
openRowsOnClick(enliven, ended);
focusResultsOfSearch();
redrawOnChange(enliven);
const seconds = Number(document.querySelector('meta[name="refresh-seconds"]')?.content);
if (seconds > 0) refreshEvery(seconds, enliven);
