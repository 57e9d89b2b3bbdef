// The forms for reports and dashboards: warns before unsaved changes are lost.
const form = /** @type {HTMLFormElement} */ (document.querySelector("form.draft"));
let isUnsaved = form.hasAttribute("data-unsaved");

form.addEventListener("input", () => { isUnsaved = true; });
form.addEventListener("submit", () => { isUnsaved = false; });
form.querySelector(".cancel")?.addEventListener("click", () => { isUnsaved = false; });
window.addEventListener("beforeunload", (event) => {
  if (isUnsaved) event.preventDefault();
});

export {};
