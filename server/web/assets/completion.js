// Explore's editor, with its completion, for the query in a report's form. It is large, so it is loaded on request.
import { onServer } from "./address.js";
import { all, around } from "./elements.js";
import { completer } from "./promql.js";

const HOUR_SECONDS = 3_600;

/** Replaces a form's text area with the editor for its language.
 * @param {HTMLElement} button */
async function open(button) {
  const form = around(button, "form");
  const textarea = form?.querySelector("textarea[name=sql]");
  if (!form || !textarea || button.hidden) return;
  button.hidden = true;
  const end = Math.ceil(Date.now() / 1000);
  const [{ edit }, schema] = await Promise.all([
    import("./vendor/editor.js"),
    form.querySelector("[name=language]:checked")
      ? { complete: completer([], { start: String(end - HOUR_SECONDS), end: String(end) }) }
      : fetch(onServer("/explore/schema")).then((response) => (response.ok ? response.json() : { tables: [], functions: [] })),
  ]);
  edit(textarea, schema, () => all(form, "button[value=preview]")[0]?.click()).focus();
}

document.addEventListener("click", ({ target }) => {
  const button = around(target, "button.complete");
  if (button) open(button);
});
document.addEventListener("keydown", (event) => {
  const code = event.ctrlKey && event.key === " " ? around(event.target, ".draft .code") : null;
  if (code) all(code, "button.complete")[0]?.click();
});
