// Editing a dashboard in place: moving, resizing, adding and removing panels, and the form of a panel's report.
import { pathOf } from "./address.js";
import "./completion.js";
import { all, around, create, one } from "./elements.js";
import { ended, enliven } from "./page.js";

const COLUMNS = 12;
/** The least and the most columns and rows of a panel, and the height of a row, as in the style sheet. */
const WIDTHS = [2, COLUMNS];
const HEIGHTS = [1, 10];
const ROW_PX = 84;
/** @type {Record<string, [number, number]>} */
const ARROWS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

const form = /** @type {HTMLFormElement} */ (one(document, "form.arrange"));
const grid = one(document, ".panels");
let isUnsaved = form.hasAttribute("data-unsaved");

const panels = () => all(grid, ".panel");

/** Hides what adds a panel while there is no room for one. */
function limit() {
  for (const control of all(form, ".adds")) control.hidden = panels().length >= Number(form.dataset.panelsMax);
}

/** The panels as the server reads them.
 * @returns {{report: string, parameters?: object, wide?: boolean, width?: number, height?: number}[]} */
const layout = () => panels().map((panel) => {
  const width = Number(panel.dataset.width);
  const report = one(panel, ".tools").dataset.report ?? "";
  const parameters = JSON.parse(one(panel, ".tools").dataset.parameters || "{}");
  return { report, parameters, wide: width === COLUMNS, width: width === COLUMNS ? undefined : width, height: Number(panel.dataset.height) };
});

/** A URL of this page with these panels.
 * @param {object[]} wanted */
function addressOf(wanted, link = location.href) {
  const address = new URL(link, location.href);
  address.searchParams.set("edit-layout", JSON.stringify(wanted));
  return address.href;
}

/** Has the server draw these panels.
 * @param {object[]} wanted */
function show(wanted) {
  isUnsaved = false;
  location.replace(addressOf(wanted));
}

/** Records a change, so that it outlasts another time range or variable, and tells screen readers.
 * @param {string} what */
function changed(what) {
  isUnsaved = true;
  one(form, "[role=status]").textContent = what;
  limit();
  history.replaceState(null, "", addressOf(layout()));
  for (const link of all(document, ".when a")) link.setAttribute("href", addressOf(layout(), link.getAttribute("href") ?? ""));
}

/** Puts a panel in the place of another.
 * @param {HTMLElement} panel
 * @param {HTMLElement | undefined} other */
function move(panel, other) {
  if (!other || other === panel) return;
  if (panels().indexOf(other) < panels().indexOf(panel)) other.before(panel);
  else other.after(panel);
  one(panel, ".move").focus();
  changed(`Position ${panels().indexOf(panel) + 1} of ${panels().length}`);
}

/** @param {HTMLElement} panel
 * @param {number} width
 * @param {number} height */
function resize(panel, width, height) {
  /** @type {(value: number, bounds: number[]) => string} */
  const within = (value, [least, most]) => String(Math.min(Math.max(Math.round(value), least), most));
  const size = { width: within(width, WIDTHS), height: within(height, HEIGHTS) };
  if (size.width === panel.dataset.width && size.height === panel.dataset.height) return;
  Object.assign(panel.dataset, size);
  panel.classList.toggle("wide", Number(size.width) === COLUMNS);
  changed(`${size.width} of ${COLUMNS} columns wide, ${size.height} rows high`);
}

/** What follows the pointer while a panel's handle is dragged.
 * @param {HTMLElement} panel
 * @param {Element} handle
 * @param {PointerEvent} start
 * @returns {(event: PointerEvent) => void} */
function follower(panel, handle, start) {
  if (handle.matches(".resize")) {
    const { width, height } = panel.dataset;
    const column = grid.clientWidth / COLUMNS;
    return ({ pageX, pageY }) => resize(panel, Number(width) + (pageX - start.pageX) / column, Number(height) + (pageY - start.pageY) / ROW_PX);
  }
  /** @type {HTMLElement | null} */
  let last = panel;
  return ({ clientX, clientY }) => {
    const under = around(document.elementFromPoint(clientX, clientY), ".panel");
    // A larger panel can still be under the pointer after it has made way.
    if (under && under !== last) move(panel, under);
    last = under;
  };
}

grid.addEventListener("pointerdown", (event) => {
  const handle = around(event.target, ".move, .resize");
  const panel = around(handle, ".panel");
  if (!handle || !panel || event.button !== 0) return;
  event.preventDefault();
  const released = new AbortController();
  panel.classList.add("dragged");
  window.addEventListener("pointermove", follower(panel, handle, event), { signal: released.signal });
  for (const name of ["pointerup", "pointercancel"]) {
    window.addEventListener(name, () => {
      released.abort();
      panel.classList.remove("dragged");
    }, { signal: released.signal });
  }
});

grid.addEventListener("keydown", (event) => {
  const handle = around(event.target, ".move, .resize");
  const panel = around(handle, ".panel");
  if (!handle || !panel || !Object.hasOwn(ARROWS, event.key)) return;
  event.preventDefault();
  const [right, down] = ARROWS[event.key];
  if (handle.matches(".move")) move(panel, panels()[panels().indexOf(panel) + right + down]);
  else resize(panel, Number(panel.dataset.width) + right, Number(panel.dataset.height) + down);
});

grid.addEventListener("click", ({ target }) => {
  if (!around(target, ".tools .remove")) return;
  around(target, ".panel")?.remove();
  changed("The panel was removed");
  one(form, "button").focus();
});

/** Shows a report's form above the dashboard. Once that is saved, the report takes the place of `panel`, or is added.
 * @param {string} address
 * @param {HTMLElement | null} panel */
async function edit(address, panel) {
  const dialog = document.body.appendChild(create("dialog", { ariaLabel: panel ? "Edit panel" : "New panel" }));
  dialog.addEventListener("close", () => dialog.remove());
  /** @type {(options?: RequestInit) => Promise<void>} */
  const fill = async (options) => {
    const response = await fetch(address, options);
    if (ended(response)) return;
    if (response.redirected) {
      // The list of reports follows a deletion.
      const report = decodeURIComponent(pathOf(response.url).split("/")[2] ?? "");
      const wanted = layout();
      const at = panel ? panels().indexOf(panel) : wanted.length;
      wanted[at] = { ...wanted[at], report };
      show(wanted.filter((it) => it.report));
      return;
    }
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    dialog.replaceChildren(page.querySelector(".editing") ?? page.querySelector(".fault") ?? page.body.textContent);
    dialog.querySelector("form")?.setAttribute("action", address);
    if (!dialog.open) dialog.showModal();
    enliven(dialog);
    all(dialog, "[autofocus]")[0]?.focus();
  };
  const failed = () => {
    dialog.prepend(create("p", { className: "banner bad", role: "alert" }, "The server did not respond. Try again."));
    if (!dialog.open) dialog.showModal();
  };
  dialog.addEventListener("submit", (event) => {
    event.preventDefault();
    const fields = [...new FormData(/** @type {HTMLFormElement} */ (event.target), event.submitter)];
    fill({ method: "POST", body: new URLSearchParams(fields.map(([name, value]) => [name, String(value)])) }).catch(failed);
  });
  dialog.addEventListener("click", (event) => {
    if (!around(event.target, ".cancel")) return;
    event.preventDefault();
    dialog.close();
  });
  await fill().catch(failed);
}

one(document, "main").addEventListener("click", (event) => {
  const link = around(event.target, "a[data-edit]");
  if (!(link instanceof HTMLAnchorElement)) return;
  event.preventDefault();
  edit(link.href, around(link, ".panel"));
});

one(form, ".add").addEventListener("click", () => {
  const report = form.querySelector("select")?.value;
  if (report) show([...layout(), { report }]);
});
form.addEventListener("submit", () => one(form, "[name=layout]").setAttribute("value", JSON.stringify(layout())));

// The forms for variables and the time range keep the layout too.
document.addEventListener("formdata", ({ target, formData }) => {
  if (isUnsaved && around(target, ".fields, .popup")) formData.set("edit-layout", JSON.stringify(layout()));
});
let keepsLayout = false;
for (const name of ["submit", "click"]) {
  document.addEventListener(name, ({ target }) => {
    keepsLayout = around(target, ".when, .fields, form.arrange :is(.primary, .cancel)") !== null || target === form;
  });
}
window.addEventListener("beforeunload", (event) => {
  if (isUnsaved && !keepsLayout) event.preventDefault();
});
limit();
