// Draws a chart again as soon as one of its controls changes. The form stays as it is, so typing can go on.
import { all, around, create } from "./elements.js";

let pending = new AbortController();
/** The query string that the page shows. */
let drawnFor = "";

/** Gives the links and the other forms of the page the address that the fresh page has.
 * @param {Document} fresh */
function follow(fresh) {
  const [shown, wanted] = [document, fresh].map((page) => all(page, "header.bar a, main a:not(.redrawn *)"));
  if (shown.length === wanted.length) {
    for (const [at, link] of shown.entries()) link.setAttribute("href", wanted[at].getAttribute("href") ?? "");
  }
  const [forms, freshForms] = [document, fresh].map((page) => all(page, "form[method=get]:not([data-redraws])"));
  for (const [at, form] of forms.entries()) {
    for (const input of all(form, "input[type=hidden]")) input.remove();
    form.append(...all(freshForms[at], "input[type=hidden]"));
  }
}

/** Renews the menus and labels of a form that depend on its other controls, such as the unit of a threshold.
 * @param {HTMLFormElement} form
 * @param {Document} fresh */
function renew(form, fresh) {
  const focused = document.activeElement?.getAttribute("name");
  for (const part of all(form, "[data-follows]")) {
    const wanted = fresh.querySelector(`[data-follows=${part.dataset.follows}]`);
    if (!wanted || wanted.textContent === part.textContent) continue;
    part.replaceChildren(...wanted.childNodes);
    all(part, "select").find((menu) => menu.getAttribute("name") === focused)?.focus();
  }
}

/** @param {HTMLFormElement} form
 * @param {AbortSignal} signal
 * @returns {Promise<Response>} */
function send(form, signal) {
  const fields = new URLSearchParams([...new FormData(form)].map(([name, value]) => [name, String(value)]));
  const address = form.getAttribute("action") ?? location.href;
  if (form.hasAttribute("data-redraws")) return fetch(`${address}?${fields}`, { signal });
  fields.set("action", "preview");
  return fetch(address, { method: "POST", body: fields, signal });
}

/** @param {HTMLFormElement} form
 * @param {(root: ParentNode) => void} enliven */
async function redraw(form, enliven) {
  const selector = form.hasAttribute("data-redraws") ? ".redrawn" : ".previews";
  const place = document.querySelector(selector);
  if (!place) return;
  pending.abort();
  pending = new AbortController();
  const { signal } = pending;
  place.setAttribute("aria-busy", "true");
  const response = await send(form, signal).catch(() => null);
  const fresh = new DOMParser().parseFromString(await response?.text().catch(() => "") ?? "", "text/html");
  if (signal.aborted) return;
  // The old chart goes even if no new one comes, since it no longer fits the controls.
  const drawn = fresh.querySelector(selector);
  if (drawn && response && selector === ".redrawn") {
    if (new URL(response.url).search !== location.search) history.pushState(null, "", response.url);
    drawnFor = location.search;
    follow(fresh);
  }
  renew(form, fresh);
  const fault = create("p", { className: "fault", role: "alert" }, "This could not be loaded, because the connection to the server failed. Reload the page.");
  place.replaceChildren(...drawn?.childNodes ?? [fault]);
  place.removeAttribute("aria-busy");
  enliven(place);
}

/** @param {(root: ParentNode) => void} enliven */
export function redrawOnChange(enliven) {
  /** @param {Element | null} control */
  const redrawFor = (control) => {
    const form = control?.closest("form");
    if (form) redraw(form, enliven);
  };
  drawnFor = location.search;
  window.addEventListener("popstate", () => {
    if (location.search !== drawnFor && document.querySelector(".redrawn")) location.replace(location.pathname + location.search);
  });
  document.addEventListener("change", ({ target }) => {
    // These choose other rows, and with them other controls, so the whole page is loaded.
    if (target instanceof window.HTMLSelectElement || target instanceof window.HTMLInputElement) {
      if (target.hasAttribute("data-submits")) target.form?.requestSubmit();
    }
    redrawFor(around(target, "form[data-redraws], form.draft"));
  });
  // The editor of queries reports no changes.
  document.addEventListener("focusout", ({ target }) => redrawFor(around(target, "form.draft .editor")));
  document.addEventListener("submit", () => pending.abort());
}
