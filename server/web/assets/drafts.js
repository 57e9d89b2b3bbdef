// Stores what was typed and not yet saved. It stays within this tab, and only for as long as the same user is logged in.
import { onServer } from "./address.js";

/** @typedef {Record<string, string[]>} Values The values of a form's fields, by name. */
/** @typedef {object} Draft
 * @property {Values} changes The fields that differ from `base`.
 * @property {Values} [base] The form as it was opened.
 * @property {Values} [aside] Changes that were made in another tab of the form, and have no control in this one.
 * @property {string} [submission] The key by which the server knows the form, if it is sent again.
 * @property {boolean} [isSent] */

const DRAFTS_MAX = 30;
const KEY = `metlog.drafts${onServer("/").pathname}`;
/** The cookie with the key of the form that has just taken effect. */
const SUBMITTED = "metlog_submitted";
/** The parameters that give another view of the same form: the time range, and the tabs of a chart. */
const OF_VIEW = ["from", "to", "zone", "back-to", "query.kind", "keep_range"];

/** The user for whom the page was made, or "" on a server without users. */
export const USER = document.querySelector("meta[name=logged-in]")?.getAttribute("content") ?? "";

/** @returns {[string, Draft][]} With the oldest first. */
function load() {
  try {
    const { user, drafts } = JSON.parse(window.sessionStorage.getItem(KEY) ?? "{}");
    return user === USER ? drafts : [];
  } catch {
    return [];
  }
}

/** @param {[string, Draft][]} drafts
 * @returns {boolean} False if the browser's store is full or off. */
function store(drafts) {
  try {
    window.sessionStorage.setItem(KEY, JSON.stringify({ user: USER, drafts: drafts.slice(-DRAFTS_MAX) }));
    return true;
  } catch {
    return false;
  }
}

/** Names the draft of the form at an address. `part` tells several forms of one address apart.
 * @param {string} address
 * @param {string} part */
export function nameOf(address, part) {
  const { pathname, searchParams } = new URL(address, location.href);
  const own = [...searchParams].filter(([name, value]) => value !== "" && !OF_VIEW.includes(name));
  return `${pathname}?${new URLSearchParams(own.sort())} ${part}`;
}

/** @type {(name: string) => Draft | undefined} */
export const read = (name) => new Map(load()).get(name);

/** @type {(name: string, draft: Draft) => boolean} */
export const write = (name, draft) => store([...load().filter(([other]) => other !== name), [name, draft]]);

/** @type {(isOver: (name: string, draft: Draft) => boolean) => boolean} */
export const forget = (isOver) => store(load().filter(([name, draft]) => !isOver(name, draft)));

// This also removes the drafts of whoever was logged in before.
const submitted = document.cookie.match(`${SUBMITTED}=(\\w+)`)?.[1];
forget((_, draft) => submitted !== undefined && draft.submission === submitted);
if (submitted) document.cookie = `${SUBMITTED}=; Path=/; Max-Age=0`;
