// A list of messages: a click on a row opens it in place with all that the message holds. Without this, its time leads there.
import { onServer } from "./address.js";
import { around, create, one } from "./elements.js";

/** The line of `/api/tail` behind each live row.
 * @type {WeakMap<Element, string>} */
export const lineOfRow = new WeakMap();

/** Opens or closes the row below.
 * @param {HTMLElement} row
 * @param {(root: ParentNode) => void} enliven
 * @param {(response: Response) => boolean} ended */
async function toggle(row, enliven, ended) {
  const button = one(row, "button.open");
  const isOpen = button.ariaExpanded === "true";
  button.ariaExpanded = String(!isOpen);
  if (isOpen) {
    if (row.nextElementSibling?.classList.contains("opened")) row.nextElementSibling.remove();
    return;
  }
  const cell = create("td", { colSpan: row.childElementCount }, "Loading…");
  row.after(create("tr", { className: "opened" }, cell));
  row.dispatchEvent(new Event("metlog:opened", { bubbles: true }));
  const address = new URL(/** @type {HTMLAnchorElement} */ (one(row, "a.row")).href);
  address.pathname = onServer("/messages/row/fields").pathname;
  const line = lineOfRow.get(row);
  try {
    const response = await fetch(address, line ? { method: "POST", body: line } : {});
    if (ended(response)) return;
    if (!response.ok) throw new Error(`the server returned ${response.status}`);
    const part = new DOMParser().parseFromString(await response.text(), "text/html");
    cell.replaceChildren(...part.body.childNodes);
    enliven(cell);
  } catch (error) {
    cell.textContent = `This could not be loaded: ${error.message}`;
  }
}

/** Makes all rows open on a click, also those that are added later.
 * @param {(root: ParentNode) => void} enliven
 * @param {(response: Response) => boolean} ended */
export function openRowsOnClick(enliven, ended) {
  document.addEventListener("click", ({ target }) => {
    const row = around(target, "table.list tr:has(> td > button.open)");
    if (!row || around(target, "a, details")) return;
    // Selecting text ends with a click too.
    const isSelecting = !around(target, "button") && String(window.getSelection()) !== "";
    if (!isSelecting) toggle(row, enliven, ended);
  });
}
