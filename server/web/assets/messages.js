// Messages: a row opens in place with all that the message holds. Without this, its time leads there.
import { onServer } from "./address.js";
import { create } from "./elements.js";
import { ended, enliven } from "./page.js";

/** Opens or closes the row below.
 * @param {HTMLButtonElement} button
 * @param {HTMLAnchorElement} link */
async function toggle(button, link) {
  const row = button.closest("tr");
  const isOpen = button.getAttribute("aria-expanded") === "true";
  button.setAttribute("aria-expanded", String(!isOpen));
  button.textContent = isOpen ? "▸" : "▾";
  if (isOpen) {
    if (row.nextElementSibling?.classList.contains("opened")) row.nextElementSibling.remove();
    return;
  }
  const cell = create("td", { colSpan: row.cells.length }, "Loading…");
  row.after(create("tr", { className: "opened" }, cell));
  const address = new URL(link.href);
  address.pathname = onServer("/messages/row/fields").pathname;
  try {
    const response = await fetch(address);
    if (ended(response)) return;
    if (!response.ok) throw new Error(`the server returned ${response.status}`);
    const part = new DOMParser().parseFromString(await response.text(), "text/html");
    cell.replaceChildren(...part.body.childNodes);
    enliven(cell);
  } catch (error) {
    cell.textContent = `This could not be loaded: ${error.message}`;
  }
}

/** Gives each row a button.
 * @param {ParentNode} root */
function buttons(root) {
  for (const link of root.querySelectorAll("table.list a.row")) {
    const labels = { title: "Show details", ariaLabel: "Show message details", ariaExpanded: "false" };
    const button = create("button", { type: "button", className: "open", ...labels }, "▸");
    button.addEventListener("click", () => toggle(button, link));
    link.before(button);
  }
}

buttons(document);
