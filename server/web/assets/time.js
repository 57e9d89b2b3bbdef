// Times as ages or in the reader's zone, where the page or their last choice says so. The server writes all of them in UTC.

const OWN_ZONE = Intl.DateTimeFormat().resolvedOptions().timeZone;
const YEAR_SECONDS = 365 * 86_400;
const named = document.querySelector('meta[name="zone"]')?.getAttribute("content") ?? "utc";

/** @returns {string} The zone that this page shows times in: `utc`, or a name such as `Asia/Tokyo`. */
export const zone = () => (named === "local" ? OWN_ZONE : named);

/** Keeps the reader's choice in a cookie, because the server must know where their days begin. */
function remember(isLocal) {
  document.cookie = `metlog_zone=${OWN_ZONE}; path=/; samesite=lax; max-age=${isLocal ? YEAR_SECONDS : 0}`;
}

/** Names the zone in the address, makes the link work that switches it, and loads the page again if the server did not know which is local. */
export function rememberZone() {
  const link = /** @type {HTMLAnchorElement} */ (document.querySelector("a.zone"));
  const address = new URL(location.href);
  if (["", "local"].includes(address.searchParams.get("zone") ?? "")) {
    address.searchParams.set("zone", zone());
    if (named === "local") location.replace(address);
    else history.replaceState(null, "", address);
  }
  // The reader may have travelled, and browsers let such cookies expire early.
  if (document.cookie.includes("metlog_zone=")) remember(true);
  if (zone() === OWN_ZONE) document.querySelector(".zone-name")?.replaceChildren("Local");
  link.addEventListener("click", () => remember(zone() === "utc"));
}

/** Its locale writes times as `2026-01-02 03:04:05`. */
const clock = new Intl.DateTimeFormat("sv-SE", { timeZone: zone(), dateStyle: "short", timeStyle: "medium" });

/** The seconds by which the page's zone is ahead of UTC at a time, which is in seconds too. */
export const offset = (seconds) => Date.parse(`${clock.format(seconds * 1000).replace(" ", "T")}Z`) / 1000 - Math.floor(seconds);

/** A time as `2026-01-02 03:04:05`, with the fraction that `iso` has.
 * @param {string} iso A time in UTC, as RFC 3339. */
export function readable(iso) {
  const at = new Date(iso);
  if (Number.isNaN(at.getTime())) return iso;
  const fraction = iso.match(/\.\d+/)?.[0] ?? "";
  if (zone() === "utc") return `${at.toISOString().slice(0, 19).replace("T", " ")}${fraction}`;
  return `${clock.format(at)}${fraction}`;
}

/** The units of an age, with their seconds. */
const UNITS = Object.entries({ d: 86_400, h: 3_600, min: 60, s: 1 });
const AGE_REFRESH_MS = 10_000;

/** A time as its distance from now, such as `3 min ago`.
 * @param {string} iso */
function age(iso) {
  const seconds = (Date.now() - new Date(iso).getTime()) / 1000;
  const unit = UNITS.find(([, length]) => Math.abs(seconds) >= length);
  if (!unit) return Number.isNaN(seconds) ? iso : "now";
  const distance = `${Math.floor(Math.abs(seconds) / unit[1])} ${unit[0]}`;
  return seconds > 0 ? `${distance} ago` : `in ${distance}`;
}

const prefersAges = () => localStorage.getItem("times") === "ago";

/** Rewrites every time below an element: as its age if the server or the reader chose so, or else in the reader's zone.
 * @param {ParentNode} root */
export function localise(root) {
  const isChosen = prefersAges();
  for (const element of root.querySelectorAll("time[datetime]")) {
    const isAge = element.hasAttribute("data-ago") || (isChosen && !element.closest(".bar, #result .rows"));
    // One without a title is still as the server wrote it.
    if (!isAge && zone() === "utc" && !element.title) continue;
    // In a sentence, the server writes only the time of day.
    if (/^\d\d:\d\d$/.test(element.textContent)) element.setAttribute("data-clock", "");
    const whole = readable(element.dateTime);
    const exact = element.hasAttribute("data-clock") ? whole.slice(11, 16) : whole;
    const text = isAge ? age(element.dateTime) : exact;
    if (element.textContent !== text) element.textContent = text;
    element.title = isAge ? whole : `${element.dateTime} (UTC)`;
  }
}

/** Makes the button work that shows all times as ages, and keeps those current. */
export function offerAges() {
  const button = /** @type {HTMLButtonElement} */ (document.querySelector("button.relative"));
  button.hidden = false;
  button.ariaPressed = String(prefersAges());
  button.addEventListener("click", () => {
    localStorage.setItem("times", prefersAges() ? "" : "ago");
    button.ariaPressed = String(prefersAges());
    localise(document);
  });
  setInterval(() => localise(document), AGE_REFRESH_MS);
}
