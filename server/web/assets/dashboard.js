// Editing a dashboard in place: moving, resizing and removing panels.
import { remember } from "./draft.js";
import { all, around, one } from "./elements.js";

const COLUMNS = 12;
/** The least and the most columns and rows of a panel, and the height of a row, as in the style sheet. */
const WIDTHS = [2, COLUMNS];
const HEIGHTS = [1, 10];
const ROW_PX = 84;
/** @type {Record<string, [number, number]>} */
const ARROWS = { ArrowLeft: [-1, 0], ArrowRight: [1, 0], ArrowUp: [0, -1], ArrowDown: [0, 1] };

const form = /** @type {HTMLFormElement} */ (one(document, "form.arrange"));
const grid = one(document, ".panels");

const panels = () => all(grid, ".panel");

/** Records a change in the form and in the panels' links, and tells screen readers.
 * @param {string} what */
function changed(what) {
  const layout = panels().map((panel, at) => {
    for (const link of panel.querySelectorAll("a[data-position]")) {
      const address = new URL(link.getAttribute("href") ?? "", location.href);
      address.searchParams.set(link.getAttribute("data-position") ?? "", String(at));
      link.setAttribute("href", address.href);
    }
    const { width, height } = panel.dataset;
    return { ...JSON.parse(one(panel, ".tools").dataset.panel ?? ""), wide: false, width: Number(width), height: Number(height) };
  });
  one(form, "[name=layout]").setAttribute("value", JSON.stringify(layout));
  form.toggleAttribute("data-unsaved", true);
  remember();
  one(form, "[role=status]").textContent = what;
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
