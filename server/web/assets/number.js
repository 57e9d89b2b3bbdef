// Numbers as text: abbreviated on axes, and elsewhere as the server's `with_unit` writes them.

const NEXT_UNITS = new Map([["ns", "µs"], ["us", "ms"], ["µs", "ms"], ["ms", "s"]]);
const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

/** A number in few characters: 1.2k, 34M, 0.05.
 * @param {number} value
 * @returns {string} */
function short(value) {
  const size = Math.abs(value);
  for (const [at, suffix] of ["T", "G", "M", "k"].entries()) {
    const unit = 1000 ** (4 - at);
    if (size >= unit) return `${Number((value / unit).toPrecision(3))}${suffix}`;
  }
  return String(Number(value.toPrecision(4)));
}

/** @type {(value: number, most: number, least?: number) => string} */
const withPlaces = (value, most, least = 0) => value.toLocaleString("en-US", { minimumFractionDigits: least, maximumFractionDigits: most });

/** With three significant digits, but every digit before the point.
 * @type {(value: number) => string} */
const rounded = (value) => (Math.abs(value) >= 100 ? withPlaces(value, 0) : String(Number(value.toPrecision(3))));

/** @type {(value: number, unit: string) => string} */
function digits(value, unit) {
  if (unit === "%") {
    const margin = Math.min(Math.abs(value), Math.abs(100 - value));
    if (margin >= 1e-9 && margin < 0.01) return withPlaces(value, -Math.floor(Math.log10(margin)));
    return margin < 1 ? withPlaces(value, 2) : rounded(value);
  }
  if (["€", "$", "£"].includes(unit) && Math.abs(value) >= 0.1) return withPlaces(value, 2, 2).replace(/\.00$/, "");
  if (NEXT_UNITS.has(unit) || unit === "/s" || Math.abs(value) < 1) return rounded(value);
  return withPlaces(value, unit === "s" ? 3 : 2);
}

/** A number with a unit that may be empty.
 * @param {number} value
 * @param {string} unit
 * @returns {string} */
export function withUnit(value, unit) {
  if (unit === "ratio") return withUnit(100 * value, "%");
  if (unit === "bytes/s") return `${withUnit(value, "bytes")}/s`;
  if (unit === "bytes") {
    const power = Math.min(Math.max(Math.floor(Math.log2(Math.abs(value)) / 10), 0), 4);
    return `${rounded(value / 1024 ** power).replaceAll(",", "")} ${BYTE_UNITS[power]}`;
  }
  return `${digits(value, unit)} ${unit}`.trimEnd();
}

/** The label of a tick: 1.5 s for 1,500 ms. A long unit is left out.
 * @param {number} value
 * @param {string} unit
 * @returns {string} */
export function onAxis(value, unit) {
  const next = NEXT_UNITS.get(unit);
  if (next && Math.abs(value) >= 1e3) return onAxis(value / 1e3, next);
  if (unit === "ratio") return onAxis(100 * value, "%");
  // Thousands of seconds would read as kiloseconds, and bytes are short already.
  if (["s", "bytes", "bytes/s"].includes(unit)) return withUnit(value, unit);
  return unit.length === 0 || unit.length > 2 ? short(value) : `${short(value)} ${unit}`;
}
