// The forms for reports and dashboards: warns before unsaved changes are lost, takes a dashboard's unsaved panels along
// within its editor, and keeps the threshold of the example for SQL away from PromQL.
import "./completion.js";
import { around, create } from "./elements.js";

const form = /** @type {HTMLFormElement} */ (document.querySelector("form.draft, form.arrange"));
let isTyped = false;
let losesNothing = false;

form.addEventListener("input", () => { isTyped = form.matches(".draft"); });
window.addEventListener("beforeunload", (event) => {
  if ((isTyped || form.hasAttribute("data-unsaved")) && !losesNothing) event.preventDefault();
  losesNothing = false;
});

const layout = () => form.querySelector("[name=layout]")?.getAttribute("value") ?? "";
/** @type {(address: URL) => boolean} */
const isInEditor = (address) => layout() !== "" && address.pathname === location.pathname && address.searchParams.has("edit-version");

/** @param {string} action
 * @param {string} value The unsaved panels. */
function post(action, value) {
  losesNothing ||= !isTyped;
  const field = create("input", { type: "hidden", name: "layout", value });
  document.body.appendChild(create("form", { method: "post", action }, field)).submit();
}

/** Keeps the unsaved panels in the browser's history, in place of the posted form, which Back would ask to send again. */
export function remember() {
  const address = new URL(location.href);
  address.searchParams.delete("edit-duplicate");
  if (isInEditor(address)) history.replaceState({ layout: layout() }, "", address);
}

// After Back or reloading, the server has drawn the saved panels.
const remembered = history.state?.layout;
remember();
if (remembered && remembered !== layout()) {
  history.replaceState(null, "");
  post(location.href, remembered);
}

/** Posts the unsaved panels to an address in the dashboard's editor, in place of the event's own request.
 * @param {Event} event
 * @param {URL} address */
function takeAlong(event, address) {
  if (!isInEditor(address)) return;
  event.preventDefault();
  post(address.href, layout());
}

document.addEventListener("click", (event) => {
  const link = around(event.target, "a[href]:not([href^='#'])");
  if (!(link instanceof HTMLAnchorElement)) return;
  losesNothing = link.matches(".cancel");
  takeAlong(event, new URL(link.href));
});
document.addEventListener("submit", (event) => {
  const sent = /** @type {HTMLFormElement} */ (event.target);
  losesNothing = sent === form;
  const query = new URLSearchParams([...new FormData(sent)].map(([name, value]) => [name, String(value)]));
  if (sent.getAttribute("method") === "get") takeAlong(event, new URL(`?${query}`, location.href));
});

form.addEventListener("input", ({ target }) => {
  const example = form.querySelector("[name=example]");
  /** @type {(name: string) => HTMLInputElement} */
  const field = (name) => /** @type {HTMLInputElement} */ (form.elements.namedItem(name));
  if (!example || !["language", "alert.comparison", "alert.threshold"].some((name) => field(name) === target)) return;
  example.remove();
  if (target !== field("language")) return;
  field("alert.comparison").value = "any";
  field("alert.threshold").value = "";
});
