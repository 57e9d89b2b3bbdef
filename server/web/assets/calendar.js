// The calendar of the time picker. One click chooses a day, and a second the other end of a range.
// Days are written as `2026-01-02`, which the server reads in the page's time zone.
import { create } from "./elements.js";
import { readable } from "./time.js";

const DAY_MS = 86_400_000;
const WEEKDAYS = ["Mo", "Tu", "We", "Th", "Fr", "Sa", "Su"];
/** By how many days each key moves the focus. */
const STEPS = new Map([["ArrowLeft", -1], ["ArrowRight", 1], ["ArrowUp", -7], ["ArrowDown", 7]]);

/** @type {(day: string, days: number) => string} */
const addDays = (day, days) => new Date(Date.parse(day) + days * DAY_MS).toISOString().slice(0, 10);

/** @type {(day: string) => string} */
const firstOfMonth = (day) => `${day.slice(0, 8)}01`;

/** @type {(day: string, options: Intl.DateTimeFormatOptions) => string} */
const inWords = (day, options) => new Date(day).toLocaleDateString("en-GB", { ...options, timeZone: "UTC" });

/** @type {(text: string, ariaLabel: string, onclick: () => void) => HTMLElement} */
const button = (text, ariaLabel, onclick) => create("button", { type: "button", ariaLabel, onclick }, text);

/** Shows a calendar that fills in the fields `from` and `to` of its form.
 * @param {HTMLElement} place */
export function calendar(place) {
  const today = readable(new Date().toISOString()).slice(0, 10);
  const title = create("strong", { ariaLive: "polite" });
  const days = create("div", { className: "days" });
  let { first = today, last = today } = place.dataset;
  // The only day that the Tab key stops at. Its month is the one that is shown.
  let current = last;
  let awaitsOtherEnd = false;

  /** @param {string} day */
  function choose(day) {
    [first, last] = [awaitsOtherEnd ? first : day, day].sort();
    awaitsOtherEnd = !awaitsOtherEnd;
    const form = /** @type {HTMLFormElement} */ (place.closest("form"));
    form.from.value = first;
    // A range excludes its end. One that reached into the future would lower every rate.
    form.to.value = last >= today && first <= today ? "now" : addDays(last, 1);
    focus(day);
  }

  /** @param {string} day */
  function focus(day) {
    show(day);
    /** @type {HTMLElement} */ (days.querySelector("[tabindex='0']")).focus();
  }

  /** @param {string} day */
  function cell(day) {
    return Object.assign(button(String(Number(day.slice(8))), inWords(day, { dateStyle: "long" }), () => choose(day)), {
      tabIndex: day === current ? 0 : -1,
      ariaPressed: String(first <= day && day <= last),
      ariaCurrent: day === today ? "date" : null,
    });
  }

  /** @param {string} day */
  function show(day) {
    current = day;
    const start = firstOfMonth(day);
    const blanks = Array.from({ length: (new Date(start).getUTCDay() + 6) % 7 }, () => "");
    const month = Array.from({ length: 31 }, (_, at) => addDays(start, at)).filter((it) => firstOfMonth(it) === start);
    title.textContent = inWords(day, { month: "long", year: "numeric" });
    days.replaceChildren(...[...WEEKDAYS, ...blanks].map((text) => create("span", {}, text)), ...month.map(cell));
  }

  days.addEventListener("keydown", (event) => {
    const step = STEPS.get(event.key);
    if (!step) return;
    event.preventDefault();
    focus(addDays(current, step));
  });
  const previous = button("‹", "Previous month", () => show(addDays(firstOfMonth(current), -1)));
  const next = button("›", "Next month", () => show(firstOfMonth(addDays(firstOfMonth(current), 31))));
  place.append(previous, title, next, days);
  show(current);
  place.hidden = false;
}
