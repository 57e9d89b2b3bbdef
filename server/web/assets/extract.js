// Offers to make a field of the text that is selected in a message, or of a mask that is clicked in a pattern.
import { onServer } from "./address.js";
import { all, around, one } from "./elements.js";
import { ended } from "./page.js";

/** The most characters on each side of a selection that the server gets. */
const AROUND_CHARACTERS = 200;
const GAP_PIXELS = 8;

const form = /** @type {HTMLFormElement} */ (one(document, "form.extract"));
const box = /** @type {HTMLInputElement} */ (one(form, "input[name=name]"));
const problem = one(form, ".note");
/** The parameters that tell the server what is selected.
 * @type {Record<string, string>} */
let chosen = {};
/** True while a selection is being dragged, which the form must not get in the way of. */
let isDragging = false;

/** Shows the form below a place, and suggests a name such as `took_ms` from the texts on both sides.
 * @param {DOMRect} place
 * @param {Record<"before" | "part" | "after", string>} texts */
function offer(place, { before, part, after }) {
  one(form, "code").textContent = part;
  const word = before.match(/([A-Za-z_]+)[^A-Za-z0-9]*$/)?.[1] ?? "value";
  const unit = after.match(/^ ?(ms|s|bytes)\b/)?.[1];
  box.value = (unit ? `${word}_${unit}` : word).toLowerCase();
  problem.textContent = "";
  form.hidden = false;
  // The form stays on the page, also if the window shrinks.
  const rightmost = `100% - ${form.offsetWidth + GAP_PIXELS}px`;
  form.style.left = `clamp(${GAP_PIXELS}px, ${window.scrollX + place.left}px, ${rightmost})`;
  form.style.top = `${window.scrollY + place.bottom + GAP_PIXELS}px`;
}

/** The text of a line between two points, without what the list has added to it.
 * @param {[Node, number]} start
 * @param {[Node, number]} end
 * @returns {string} */
function between(start, end) {
  const range = document.createRange();
  range.setStart(...start);
  range.setEnd(...end);
  const contents = range.cloneContents();
  for (const added of all(contents, ".note, .thrown, .break")) added.replaceWith("\n");
  return contents.textContent ?? "";
}

/** Follows the selection. The focus stays where it is, so that the text can still be copied. */
function followSelection() {
  const selection = window.getSelection();
  if (isDragging || form.contains(document.activeElement) || !selection?.rangeCount) return;
  const range = selection.getRangeAt(0);
  const holder = range.commonAncestorContainer;
  const element = holder instanceof Element ? holder : holder.parentElement;
  const line = around(element, "td.payload, .message > .lines-of-text:first-child pre");
  if (!line || String(range).trim() === "" || around(element, ".note, .thrown")) {
    if (chosen.part) form.hidden = true;
    return;
  }
  const before = between([line, 0], [range.startContainer, range.startOffset]).slice(-AROUND_CHARACTERS);
  const after = between([range.endContainer, range.endOffset], [line, line.childNodes.length]).slice(0, AROUND_CHARACTERS);
  chosen = { before, part: String(range), after };
  offer(range.getBoundingClientRect(), { before, part: chosen.part, after });
}

document.addEventListener("selectionchange", followSelection);
for (const name of ["mousedown", "mouseup"]) {
  document.addEventListener(name, ({ target }) => {
    isDragging = name === "mousedown";
    if (!around(target, "form.extract")) followSelection();
  });
}
// A press on the form must not clear the selection that it is about.
form.addEventListener("mousedown", (event) => {
  box.focus();
  if (event.target !== box) event.preventDefault();
});
box.addEventListener("focus", () => box.select());

document.addEventListener("click", (event) => {
  const mask = around(event.target, "#patterns .mask");
  const cell = around(mask, "[data-pattern]");
  if (!mask || !cell) {
    if (!around(event.target, "form.extract") && String(window.getSelection()) === "") form.hidden = true;
    return;
  }
  event.preventDefault();
  chosen = { pattern: cell.dataset.pattern ?? "", mask: String(all(cell, ".mask").indexOf(mask)) };
  offer(mask.getBoundingClientRect(), { before: mask.previousSibling?.textContent ?? "", part: "<*>", after: "" });
  box.focus();
});

document.addEventListener("keydown", ({ key }) => {
  if (key === "Escape") form.hidden = true;
});

form.addEventListener("submit", async (event) => {
  event.preventDefault();
  const fields = [...new FormData(form)].map(([name, value]) => [name, String(value)]);
  try {
    const response = await fetch(`${form.action}?${new URLSearchParams([...fields, ...Object.entries(chosen)])}`);
    if (ended(response)) return;
    if (!response.ok) throw new Error(await response.text());
    location.assign(onServer(await response.json()));
  } catch (error) {
    problem.textContent = `No field was added: ${error instanceof Error ? error.message : error}.`;
  }
});
