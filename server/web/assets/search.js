// The search boxes: offers the names of fields, and their values, for the term that is being typed. A chart's boxes
// for one field get only names, and its box for the source gets those of reports.
import { onServer } from "./address.js";
import { create } from "./elements.js";

/** How long typing must pause before the server is asked. */
const PAUSE_MS = 150;
const BOXES = "form:has([name=typed]) input:is([name=filter], [name=find], [name=base], [data-search], [data-field], [data-source])";
const NAME = String.raw`[A-Za-z_@][\w@.-]*`;
/** A field, and the start of its value: alone, or the last of an open list. */
const VALUE = new RegExp(String.raw`(?:^|[\s(!-])(${NAME})(?::|!?=)(?:\((?:[^()]*[\s,])?)?("[^"]*|[^\s()"]*)$`);
const WORD = new RegExp(String.raw`(?:^|[\s(])[-!]?(${NAME})$`);

const list = create("datalist", { id: "completions" });
let pending = new AbortController();

/** Fills the list for the end of a box's text.
 * @param {HTMLInputElement} box
 * @param {AbortSignal} signal
 * @returns {Promise<void>} */
async function offer(box, signal) {
  const text = box.value;
  const isSource = box.hasAttribute("data-source");
  const isField = isSource || box.hasAttribute("data-field");
  const value = isField ? null : text.match(VALUE);
  const typed = isField ? text : value?.[2] ?? text.match(WORD)?.[1];
  if (signal.aborted || typed === undefined) return;
  const here = new URLSearchParams(location.search);
  const source = box.form?.querySelector("[data-source]");
  const parameters = new URLSearchParams({
    of: source instanceof window.HTMLInputElement ? source.value : "",
    table: isSource ? "reports" : box.form?.querySelector("[name=typed]")?.getAttribute("value") ?? "",
    field: value?.[1] ?? "",
    prefix: typed.replace(/^"/, ""),
    // A page may have a default range of its own.
    from: here.get("from") ?? document.querySelector(".picker [name=from]")?.getAttribute("value") ?? "",
    zone: here.get("zone") ?? "",
    to: here.get("to") ?? "",
  });
  const response = await fetch(onServer(`/explore/completions?${parameters}`), { signal });
  if (!response.ok) return;
  /** @type {string[]} */
  const offered = await response.json();
  const before = text.slice(0, text.length - typed.length);
  list.replaceChildren(...offered.map((word) => {
    const option = create("option", { value: `${before}${word}${value || isField ? "" : ":"}` });
    // A browser lists only the options whose value or label contains the box's text.
    if (!option.value.toLowerCase().includes(text.toLowerCase())) option.label = text;
    return option;
  }));
}

/** @param {Event} event */
function complete({ target: box }) {
  if (!(box instanceof window.HTMLInputElement) || !box.matches(BOXES)) return;
  if (!list.isConnected) document.body.append(list);
  if (!box.list) box.setAttribute("list", list.id);
  pending.abort();
  pending = new AbortController();
  const { signal } = pending;
  // Without completions the box works all the same.
  setTimeout(() => offer(box, signal).catch(() => undefined), PAUSE_MS);
}

document.addEventListener("input", complete);
document.addEventListener("focusin", (event) => {
  list.replaceChildren();
  if (event.target instanceof window.HTMLInputElement && event.target.matches("[data-field], [data-source]")) complete(event);
});
