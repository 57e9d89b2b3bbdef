// What all forms have in common: they keep what was typed until it is saved or cancelled, and they are posted only
// when the server can take them.
import { onServer } from "./address.js";
import { USER, forget, nameOf, read, write } from "./drafts.js";
import { all, around, create } from "./elements.js";

/** @typedef {import("./drafts.js").Values} Values */

/** The forms that change something, Explore's query, and a report's parameters. */
const KEPT = "form[method=post]:not(.arrange), form:is(.query, .fields):not([data-redraws])";
const SUBMISSION = "submission";
/** How long the server may take to say who is logged in. */
const ANSWER_MS = 15_000;

/** @type {Map<HTMLFormElement, Typed>} */
const kept = new Map();
let isAsking = false;
let isPosted = false;
let isLeavingByChoice = false;

/** @type {(data: FormData) => [string, string][]} */
const pairsOf = (data) => [...data].flatMap(([name, value]) => (typeof value === "string" ? [[name, value]] : []));

/** @type {(name: string, value: string) => HTMLInputElement} */
const hidden = (name, value) => create("input", { type: "hidden", name, value });

/** @type {(a: string[] | undefined, b: string[] | undefined) => boolean} */
const isSame = (a, b) => JSON.stringify(a ?? []) === JSON.stringify(b ?? []);

/** @type {(form: HTMLFormElement) => HTMLInputElement[]} Menus and text areas are used in the same way. */
const controlsOf = (form) => /** @type {HTMLInputElement[]} */ ([...form.elements].filter((it) => it.matches("input, select, textarea")));

/** @type {(control: HTMLInputElement) => boolean} */
const isChoice = ({ type }) => type === "checkbox" || type === "radio";

/** @param {HTMLFormElement} form */
function valuesOf(form) {
  /** @type {Values} */
  const values = Object.create(null);
  for (const [name, value] of pairsOf(new FormData(form))) if (name !== SUBMISSION) (values[name] ??= []).push(value);
  return values;
}

/** Gives a field its values. Returns false if the form has no controls that can take them.
 * @param {HTMLFormElement} form
 * @param {string} name
 * @param {string[]} values */
function fill(form, name, values) {
  const left = [...values];
  const controls = controlsOf(form).filter((it) => it.name === name);
  // A text box beside a list of choices takes only what the list lacks.
  for (const control of [...controls.filter(isChoice), ...controls.filter((it) => !isChoice(it))]) {
    if (isChoice(control)) {
      control.checked = left.includes(control.value);
      if (control.checked) left.splice(left.indexOf(control.value), 1);
    } else if (control.type === "hidden" && left.length === 0) {
      control.remove();
    } else if (!control.matches("select") || all(control, "option").some((option) => option.getAttribute("value") === left[0])) {
      control.value = left.shift() ?? "";
    }
  }
  return left.length === 0;
}

/** Shows a message at the top of a form, in place of the previous one.
 * @param {HTMLFormElement} form
 * @param {"alert" | "status"} role
 * @param {...(Node | string)} content */
function say(form, role, ...content) {
  form.querySelector(".form-note")?.remove();
  const note = create("p", { className: `form-note ${role === "alert" ? "fault" : "banner warn"}`, role }, ...content);
  form.prepend(note);
  if (role === "alert") note.scrollIntoView({ block: "center" });
}

/** What was typed into one form. */
class Typed {
  /** @type {Values} */
  base = {};
  /** @type {Values} */
  aside = {};
  name = "";
  isTouched = false;
  isDropped = false;
  isSent = false;

  /** @param {HTMLFormElement} form */
  constructor(form) {
    this.form = form;
    this.saves = form.getAttribute("method") === "post";
    // Else the browser fills in the form after Back, whoever is logged in by then.
    form.setAttribute("autocomplete", "off");
    this.open();
  }

  /** @param {string} address The form's page. */
  nameAt(address) {
    const action = this.saves ? this.form.getAttribute("action") : null;
    // A panel is known by its position, which holds only among the same panels.
    const panels = this.form.querySelector("[name=edit-panel]") ? valuesOf(this.form).layout : "";
    return nameOf(action ?? address, `${this.form.className} ${panels}`);
  }

  /** Begins with the form as it is now, and brings back what was typed at this address before. */
  open() {
    this.form.querySelector(".form-note")?.remove();
    this.name = this.nameAt(location.href);
    const draft = read(this.name);
    if (!this.form.hasAttribute("data-posted")) {
      this.base = valuesOf(this.form);
      if (draft) this.restore(draft);
      return;
    }

    // The server has drawn what was typed. Back and reloading are to ask for the form, and not to post it again.
    history.replaceState(history.state, "", location.href);
    this.base = draft?.base ?? {};
    this.aside = draft?.aside ?? {};
    this.isTouched = true;
    this.keep();
  }

  /** @param {import("./drafts.js").Draft} draft */
  restore({ changes, base = {}, aside = {}, submission }) {
    const { form } = this;
    const isSameTab = isSame(base["query.kind"], this.base["query.kind"]);
    for (const [name, values] of Object.entries({ ...aside, ...changes })) {
      if (fill(form, name, values)) continue;
      // Some controls, such as those of a new parameter, are only drawn by Preview.
      const isUndrawn = this.saves && isSameTab && name in changes && !controlsOf(form).some((it) => it.name === name);
      if (isUndrawn) form.append(...values.map((value) => hidden(name, value)));
      else this.aside[name] = values;
    }
    // An earlier attempt may have taken effect, and only its response have been lost.
    if (submission) fill(form, SUBMISSION, [submission]);
    this.isTouched = true;
    if (!this.hasChanges()) return;

    // The changes were made to that version, so saving must notice a later one.
    if (this.saves && base.version && !changes.version) fill(form, "version", base.version);

    const discard = create("button", { type: "button", onclick: () => this.discard() }, "Discard");
    say(form, "status", `This has your earlier changes, which are not yet ${this.saves ? "saved" : "applied"}. `, discard);
    form.toggleAttribute("data-touched", true);
    // The preview follows, once all scripts listen.
    setTimeout(() => form.dispatchEvent(new Event("change", { bubbles: true })));
  }

  changes() {
    const now = valuesOf(this.form);
    const names = Object.keys({ ...this.base, ...now }).filter((name) => !isSame(this.base[name], now[name]));
    return Object.fromEntries(names.map((name) => [name, now[name] ?? []]));
  }

  hasChanges() {
    // The editor of queries does not report every change.
    const isUsed = this.isTouched || this.form.querySelector(".editor") !== null;
    return isUsed && !this.isDropped && Object.keys(this.changes()).length > 0;
  }

  /** Stores the draft. Returns false if the browser cannot. */
  keep() {
    if (this.isDropped) return true;
    if (!this.hasChanges() && !this.isSent && Object.keys(this.aside).length === 0) return forget((name) => name === this.name);
    const { base, aside, isSent } = this;
    const submission = new FormData(this.form).get(SUBMISSION)?.toString();
    return write(this.name, { changes: this.changes(), base, aside, submission, isSent });
  }

  drop() {
    this.isDropped = true;
    forget((name) => name === this.name);
  }

  discard() {
    this.drop();
    isLeavingByChoice = true;
    location.reload();
  }

  /** Notes that the page's address now has these values.
   * @param {Values} values */
  apply(values) {
    forget((name) => name === this.name);
    this.form.querySelector(".form-note")?.remove();
    this.name = this.nameAt(location.href);
    Object.assign(this.base, values);
  }

  /** Makes the form at another address open with these values.
   * @param {string} address
   * @param {Values} values */
  handOver(address, values) {
    write(this.nameAt(address), { changes: values });
  }
}

/** Returns what was typed into a form, and keeps that from now on.
 * @param {HTMLFormElement} form */
export function typedInto(form) {
  const typed = kept.get(form) ?? new Typed(form);
  kept.set(form, typed);
  return typed;
}

/** Keeps what is typed into the forms within an element.
 * @param {ParentNode} root */
export function keepForms(root) {
  for (const form of kept.keys()) if (!form.isConnected) kept.delete(form);
  for (const form of /** @type {HTMLFormElement[]} */ (all(root, KEPT))) {
    if (controlsOf(form).some(({ type }) => type !== "hidden")) typedInto(form);
  }
}

/** Returns false if a draft could not be stored. */
const keepAll = () => [...kept.values()].map((typed) => typed.keep()).every(Boolean);

/** Posts fields, and shows the response as the next page.
 * @param {string} action
 * @param {[string, string][]} fields */
export function post(action, fields) {
  isLeavingByChoice = true;
  isPosted = true;
  const inputs = fields.map(([name, value]) => hidden(name, value));
  document.body.appendChild(create("form", { method: "post", action, hidden: true }, ...inputs)).submit();
}

/** @returns {Promise<"ready" | "ended" | "taken" | "unreachable">} */
async function sessionState() {
  try {
    const response = await fetch(onServer("/api/user"), { redirect: "manual", signal: window.AbortSignal.timeout(ANSWER_MS) });
    // A proxy that logs users in redirects.
    if (response.status === 401 || response.type === "opaqueredirect") return "ended";
    if (response.status >= 500) return "unreachable";
    return response.ok && ((await response.json()).user ?? "") !== USER ? "taken" : "ready";
  } catch {
    return "unreachable";
  }
}

/** Like `post`, if the server can be reached and the user is still logged in. Otherwise the form stays, or comes back
 * after the login.
 * @param {HTMLFormElement} form
 * @param {string} action
 * @param {[string, string][]} fields */
export async function send(form, action, fields) {
  if (isAsking) return;
  isAsking = true;
  const state = await sessionState();
  isAsking = false;

  if (state === "ready") {
    post(action, fields);
  } else if (state === "ended" && keepAll()) {
    isLeavingByChoice = true;
    location.reload();
  } else if (state === "unreachable") {
    say(form, "alert", "Nothing was sent, because the server cannot be reached. Try again when it is back.");
  } else {
    say(form, "alert", `Nothing was sent, because ${USER} is no longer logged in. Log in again in another tab, and then try again.`);
  }
}

document.addEventListener("input", ({ target }) => {
  isLeavingByChoice = false;
  const form = /** @type {HTMLInputElement} */ (target).form ?? around(target, "form");
  const typed = kept.get(/** @type {HTMLFormElement} */ (form));
  if (typed) Object.assign(typed, { isTouched: true, isDropped: false, isSent: false }).keep();
});

document.addEventListener("click", ({ target }) => {
  const link = around(target, "a[href]:not([href^='#'], [download])");
  if (link?.matches(".cancel")) kept.get(/** @type {HTMLFormElement} */ (link.closest("form")))?.drop();
  if (link) isLeavingByChoice = keepAll();
});

// On the window, so that a page's own script has had its turn.
window.addEventListener("submit", (event) => {
  const form = /** @type {HTMLFormElement} */ (event.target);
  const typed = kept.get(form);
  if (event.defaultPrevented) return;
  isLeavingByChoice = keepAll();

  if (form.closest(".user")) {
    for (const other of kept.values()) other.drop();
    forget(() => true);
  } else if (form.getAttribute("method") !== "post") {
    typed?.drop();
  } else if (!form.hasAttribute("enctype")) {
    event.preventDefault();
    if (typed) typed.isSent = true;
    const action = event.submitter?.getAttribute("formaction") ?? form.getAttribute("action") ?? location.href;
    send(form, action, pairsOf(new FormData(form, event.submitter)));
  }
});

// Drafts end with their tab, and closing it cannot be told from reloading.
window.addEventListener("beforeunload", (event) => {
  keepAll();
  const isUnsaved = document.querySelector("[data-unsaved]") || [...kept.values()].some((it) => it.form.matches(".draft") && it.hasChanges());
  if (isUnsaved && !isLeavingByChoice) event.preventDefault();
  isLeavingByChoice = false;
});
window.addEventListener("pagehide", keepAll);
window.addEventListener("pageshow", ({ persisted }) => {
  // A page that the browser has kept has forms that the server takes for repetitions.
  if (!persisted || !isPosted) return;
  for (const typed of kept.values()) typed.isDropped = true;
  isLeavingByChoice = true;
  location.reload();
});

// The menu of dashboards is a form that opens later.
document.addEventListener("toggle", ({ target }) => {
  if (target instanceof HTMLElement && target.popover) keepForms(target);
}, true);
