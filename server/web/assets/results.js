// After Enter in a search box, the keyboard goes on at the first result instead of the top of the new page.
import { all, around } from "./elements.js";

/** A dashboard's filter and the boxes within menus give no list of results. */
const BOX = "main input[type=search]:not([data-search], .find)";
const RESULT = "main .card :is(tbody > tr, ul > li):has(a[href])";
/** The key under which a tab remembers, from one page to the next, the path that it has searched. */
const SEARCHED = "searched";

/** Moves the focus if this page is the result of a search, and watches for the next search. */
export function focusResultsOfSearch() {
  document.addEventListener("submit", ({ target }) => {
    if (around(document.activeElement, BOX) && target instanceof window.HTMLFormElement) {
      window.sessionStorage.setItem(SEARCHED, new URL(target.getAttribute("action") ?? "", location.href).pathname);
    }
  });

  const isResult = window.sessionStorage.getItem(SEARCHED) === location.pathname;
  window.sessionStorage.removeItem(SEARCHED);
  // On a slow page, the reader may have gone somewhere already.
  if (!isResult || document.activeElement !== document.body) return;

  // Legends and folded tables are no results. If nothing was found, the search needs another try.
  const first = all(document, RESULT).find((result) => !result.closest("figure, details, .elsewhere"));
  first?.setAttribute("tabindex", "-1");
  (first ?? all(document, BOX)[0])?.focus({ preventScroll: true });
}
