// Loads a page's parts again, in place, while it is looked at. What the reader opened, scrolled, hid or focused stays so.
import { pathOf } from "./address.js";
import { all, create, one } from "./elements.js";
import { readable } from "./time.js";

const FOCUSABLE = "a[href], button, summary, [tabindex]";

/** Remembers what the reader did within an element, and returns what repeats that on its successor.
 * @param {Element} root
 * @returns {(fresh: Element) => void} */
function remember(root) {
  const open = all(root, "details:not(.long)").map((details) => details.hasAttribute("open"));
  const scrolled = all(root, ".scroll").map(({ scrollLeft, scrollTop }) => ({ left: scrollLeft, top: scrollTop }));
  const hidden = all(root, ".legend").map((legend) => all(legend, ".off").map((item) => item.textContent));
  const focused = root.contains(document.activeElement) ? document.activeElement : null;
  // By what it says, since rows move: Enter must not press the button of another row.
  /** @type {(element: Element) => string} */
  const describe = (element) => `${element.closest("[id]")?.id} ${element.tagName} ${element.ariaLabel ?? element.textContent}`;
  const said = focused && describe(focused);
  return (fresh) => {
    for (const [at, details] of all(fresh, "details:not(.long)").entries()) details.toggleAttribute("open", open[at] ?? false);
    for (const [at, element] of all(fresh, ".scroll").entries()) element.scrollTo(scrolled[at]);
    for (const [at, legend] of all(fresh, ".legend").entries()) {
      const buttons = all(legend, "button").filter((button) => hidden[at]?.includes(button.textContent));
      for (const button of buttons) button.dispatchEvent(new window.MouseEvent("click", { ctrlKey: true }));
    }
    const same = focused ? all(fresh, FOCUSABLE).filter((element) => describe(element) === said) : [];
    if (same.length === 1) same[0].focus({ preventScroll: true });
  };
}

/** The elements to fill again, each with its fresh content: of a dashboard that nobody has edited, the panels, and the form
 * unless the reader is using it. Its choices and their default can change with the data.
 * @param {Document} fresh
 * @returns {[Element, Element][]} */
function parts(fresh) {
  const versions = [document, fresh].map((page) => page.querySelector(".panels")?.getAttribute("data-version"));
  if (!versions[0] || versions[0] !== versions[1]) return [[one(document, "main"), one(fresh, "main")]];
  const panels = all(fresh, ".panel");
  /** @type {[Element, Element][]} */
  const pairs = all(document, ".panel").map((panel, at) => [panel, panels[at]]);
  const form = document.querySelector("main form.fields:not([data-touched], :focus-within)");
  const freshForm = fresh.querySelector("main form.fields");
  if (form && freshForm) pairs.push([form, freshForm]);
  return pairs;
}

/** Says that what is shown is out of date.
 * @param {string} why
 * @param {Date} since */
function warn(why, since) {
  const text = `This page ${why}. It is as of ${readable(since.toISOString().replace(/\.\d+/, ""))}.`;
  const shown = document.querySelector(".stale");
  if (shown?.textContent === text) return;
  shown?.remove();
  one(document, "h1").after(create("p", { className: "banner warn stale", role: "alert" }, text));
}

/** Starts refreshing.
 * @param {number} seconds The pause between the end of one refresh and the start of the next.
 * @param {(root: ParentNode) => void} enliven */
export function refreshEvery(seconds, enliven) {
  let loaded = new Date();
  let isPressed = false;
  for (const name of ["pointerdown", "pointerup", "pointercancel"]) window.addEventListener(name, () => { isPressed = name === "pointerdown"; });
  document.addEventListener("input", ({ target }) => {
    if (target instanceof Element) target.closest("form")?.toggleAttribute("data-touched", true);
  });
  const isReading = () => document.querySelector("main :is(details.long[open], tr.opened)") !== null;
  const isBusy = () => document.hidden || isPressed || isReading();
  const load = async () => {
    const response = await fetch(location.href, { headers: { accept: "text/html" } });
    if (response.status === 401 || (response.redirected && pathOf(response.url) === "/login")) location.reload();
    return response.ok ? response.text() : null;
  };
  const refresh = async () => {
    const text = await load().catch(() => null);
    if (isBusy()) return;
    if (text === null) {
      warn("cannot be refreshed", loaded);
      return;
    }
    // All of this happens before the next frame is painted, so nothing flickers.
    const page = new DOMParser().parseFromString(text, "text/html");
    document.querySelector("a.permalink")?.replaceWith(one(page, "a.permalink"));
    for (const [shown, fresh] of parts(page)) {
      const restore = remember(shown);
      shown.replaceChildren(...fresh.childNodes);
      enliven(shown);
      restore(shown);
    }
    document.querySelector(".stale")?.remove();
    loaded = new Date();
  };
  const turn = async () => {
    if (document.hidden) {
      document.addEventListener("visibilitychange", turn, { once: true });
      return;
    }
    try {
      if (!isBusy()) await refresh();
      else if (isReading() && !isPressed) warn("is not refreshed while a row or a long text is open", loaded);
    } finally {
      setTimeout(turn, seconds * 1000);
    }
  };
  setTimeout(turn, seconds * 1000);
}
