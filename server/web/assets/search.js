// The search boxes: offers the names of fields, and their values, for the term that is being typed. A chart's boxes
// for one field get only names, and its box for the source gets those of reports. A parameter with many
// choices offers those that contain what is typed, in its box or in its menu.
import { onServer } from "./address.js";
import { all, around, create } from "./elements.js";

/** How long typing must pause before the server is asked. */
const PAUSE_MS = 150;
const BOXES = "form:has([name=typed]) input:is([name=filter], [name=find], [name=base], [data-search], [data-field], [data-source]), input[data-choices]";
const NAME = String.raw`[A-Za-z_@][\w@.-]*`;
/** A field, and the start of its value: alone, or the last of an open list. */
const VALUE = new RegExp(String.raw`(?:^|[\s(!-])(${NAME})(?::|!?=)(?:\((?:[^()]*[\s,])?)?("[^"]*|[^\s()"]*)$`);
const WORD = new RegExp(String.raw`(?:^|[\s(])[-!]?(${NAME})$`);

const list = create("datalist", { id: "completions" });
let pending = new AbortController();

/** Asks the server for completions in the page's time range.
 * @param {Record<string, string>} wanted
 * @param {AbortSignal} signal
 * @returns {Promise<string[]>} */
async function ask(wanted, signal) {
  const here = new URLSearchParams(location.search);
  const parameters = new URLSearchParams({
    ...wanted,
    // A page may have a default range of its own.
    from: here.get("from") ?? document.querySelector(".picker [name=from]")?.getAttribute("value") ?? "",
    zone: here.get("zone") ?? "",
    to: here.get("to") ?? document.querySelector(".picker [name=to]")?.getAttribute("value") ?? "",
  });
  const response = await fetch(onServer(`/explore/completions?${parameters}`), { signal });
  return response.ok ? response.json() : [];
}

/** Shows only those choices of a menu that contain the text of its box, and adds those that the page has not listed.
 * @param {HTMLInputElement} box
 * @param {AbortSignal} signal
 * @returns {Promise<void>} */
async function narrow(box, signal) {
  const menu = around(box, ".choices");
  if (signal.aborted || !menu) return;
  for (const label of all(menu, "label")) label.hidden = !label.textContent.toLowerCase().includes(box.value.toLowerCase());
  if (!box.dataset.more) return;

  const found = await ask({ choices: box.dataset.more, prefix: box.value }, signal);
  const listed = new Set(all(menu, "[type=checkbox]").map((choice) => choice.getAttribute("value")));
  for (const value of found.filter((value) => !listed.has(value))) {
    menu.append(create("label", { className: "check" }, create("input", { type: "checkbox", name: box.dataset.name, value }), value));
  }
}

/** Fills the list for the end of a box's text.
 * @param {HTMLInputElement} box
 * @param {AbortSignal} signal
 * @returns {Promise<void>} */
async function offer(box, signal) {
  const text = box.value;
  const isSource = box.hasAttribute("data-source");
  const isField = box.matches("[data-field], [data-source], [data-choices]");
  const value = isField ? null : text.match(VALUE);
  const typed = isField ? text : value?.[2] ?? text.match(WORD)?.[1];
  if (signal.aborted || typed === undefined) return;
  const source = box.form?.querySelector("[data-source]");
  const offered = await ask({
    of: source instanceof window.HTMLInputElement ? source.value : "",
    table: isSource ? "reports" : box.form?.querySelector("[name=typed]")?.getAttribute("value") ?? "",
    choices: box.dataset.choices ?? "",
    field: value?.[1] ?? "",
    prefix: typed.replace(/^"/, ""),
  }, signal);
  const before = text.slice(0, text.length - typed.length);
  list.replaceChildren(...offered.map((word) => {
    const option = create("option", { value: `${before}${word}${value || isField ? "" : ":"}` });
    // A browser lists only the options whose value or label contains the box's text.
    if (!option.value.toLowerCase().includes(text.toLowerCase())) option.label = text;
    return option;
  }));
}

/** Completes a box once typing pauses. Without completions the box works all the same.
 * @param {HTMLInputElement} box
 * @param {typeof offer} complete */
function afterPause(box, complete) {
  pending.abort();
  pending = new AbortController();
  const { signal } = pending;
  setTimeout(() => complete(box, signal).catch(() => undefined), PAUSE_MS);
}

/** @param {Event} event */
function complete({ target: box }) {
  if (!(box instanceof window.HTMLInputElement)) return;
  const finder = around(box, ".choices")?.querySelector(".find");
  if (finder instanceof window.HTMLInputElement) {
    // The typed text is sent as a value, unless it has served to tick one.
    finder.name = box === finder ? finder.dataset.name ?? "" : "";
    if (box === finder) afterPause(box, narrow);
  } else if (box.matches(BOXES)) {
    if (!list.isConnected) document.body.append(list);
    if (!box.list) box.setAttribute("list", list.id);
    afterPause(box, offer);
  }
}

document.addEventListener("input", complete);
document.addEventListener("focusin", (event) => {
  list.replaceChildren();
  if (around(event.target, "input:is([data-field], [data-source], [data-choices])")) complete(event);
});
