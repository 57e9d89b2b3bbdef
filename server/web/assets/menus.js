// Closes menus on Escape and on a click beside them, and opens the menu of dashboards below "Add to dashboard".
import { all, around, create, one } from "./elements.js";

const OPEN = "details[open]:has(> .menu, > .popup)";

/** Shows the menu of the page that a link leads to.
 * @param {HTMLAnchorElement} link */
async function openBelow(link) {
  const page = new DOMParser().parseFromString(await (await fetch(link.href)).text(), "text/html");
  const dialog = create("dialog", { popover: "auto", ariaLabel: link.textContent }, one(page, "form.menu"));
  document.querySelector("dialog[popover]")?.remove();
  document.body.appendChild(dialog).showPopover();
  const { left, bottom } = link.getBoundingClientRect();
  dialog.style.left = `${Math.min(left, document.body.clientWidth - dialog.offsetWidth - 8)}px`;
  dialog.style.top = `${Math.min(bottom + 4, window.innerHeight - dialog.offsetHeight)}px`;
}

document.addEventListener("click", (event) => {
  // The path still has a clicked day of the calendar, which has been drawn anew and is no longer in the page.
  for (const menu of all(document, OPEN)) if (!event.composedPath().includes(menu)) menu.removeAttribute("open");
  const link = around(event.target, "a[data-menu]");
  if (!(link instanceof HTMLAnchorElement) || event.ctrlKey || event.metaKey) return;
  event.preventDefault();
  // A page without the menu says what is wrong.
  openBelow(link).catch(() => location.assign(link.href));
});

document.addEventListener("keydown", ({ key, target }) => {
  const menu = around(target, OPEN);
  if (key !== "Escape" || !menu) return;
  menu.removeAttribute("open");
  one(menu, "summary").focus();
});
