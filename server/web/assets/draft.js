// The forms for reports and dashboards: takes a dashboard's unsaved panels along within its editor, and keeps the
// threshold of the example for SQL away from PromQL.
import "./completion.js";
import { USER, forget, read, write } from "./drafts.js";
import { around } from "./elements.js";
import { post, send } from "./forms.js";

/** The parameters that ask the editor for one change. Reloading must not ask for it again. */
const CHANGES = ["edit-duplicate", "edit-panel", "query.kind", "keep_range"];

const form = /** @type {HTMLFormElement} */ (document.querySelector("form.draft, form.arrange"));
const isPanel = form.querySelector("[name=edit-panel]") !== null;
/** What the names of this dashboard's drafts begin with. */
const OF_DASHBOARD = `${location.pathname.replace(/\/edit$/, "")}?`;
const PANELS = `${OF_DASHBOARD}panels of version ${new URLSearchParams(location.search).get("edit-version")}`;

const layout = () => form.querySelector("[name=layout]")?.getAttribute("value") ?? "";
/** @type {(address: URL) => boolean} */
const isInEditor = (address) => layout() !== "" && address.pathname === location.pathname && address.searchParams.has("edit-version");

/** Keeps the unsaved panels as a draft, and in the browser's history, where Back undoes a change. */
export function remember() {
  const address = new URL(location.href);
  if (!isInEditor(address)) return;
  if (!isPanel) for (const name of CHANGES) address.searchParams.delete(name);
  history.replaceState({ user: USER, layout: layout() }, "", address);
  write(PANELS, { changes: { layout: [layout()] } });
}

// After Back, reloading or a login, the server has drawn the saved panels.
const remembered = history.state?.user === USER ? history.state.layout : read(PANELS)?.changes.layout[0];
const isOutdated = remembered && remembered !== layout() && !document.querySelector("[data-carried]");
if (isOutdated) post(location.href, [["layout", remembered]]);
else remember();

// A panel's form that leads back here has been applied.
if (form.matches(".arrange[data-carried]")) forget((name, draft) => name.startsWith(OF_DASHBOARD) && draft.isSent === true);

/** Posts the unsaved panels to an address in the dashboard's editor, in place of the event's own request.
 * @param {Event} event
 * @param {URL} address */
function takeAlong(event, address) {
  if (!isInEditor(address)) return;
  event.preventDefault();
  send(form, address.href, [["layout", layout()]]);
}

document.addEventListener("click", (event) => {
  const link = around(event.target, "a[href]:not([href^='#'])");
  if (!(link instanceof HTMLAnchorElement)) return;
  if (link.matches(".cancel") && layout() && !isPanel) forget((name) => name.startsWith(OF_DASHBOARD));
  takeAlong(event, new URL(link.href));
});
document.addEventListener("submit", (event) => {
  const sent = /** @type {HTMLFormElement} */ (event.target);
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
