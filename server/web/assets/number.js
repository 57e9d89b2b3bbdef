// Numbers as text: abbreviated on axes, and elsewhere as the server's `with_unit` writes them.

const NEXT_UNITS = new Map([["ns", "µs"], ["us", "ms"], ["µs", "ms"], ["ms", "s"]]);
const BYTE_UNITS = ["B", "KiB", "MiB", "GiB", "TiB"];

/** A number in few characters: 1.2k, 34M, 0.05.
 * @param {number} value
 * @returns {string} */
export function short(value) {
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
  return NEXT_UNITS.has(unit) || unit === "/s" || Math.abs(value) < 1 ? rounded(value) : withPlaces(value, 2);
}

/** A number with its unit. A thousand of a unit of time become the next: 1.04 s, not 1,040 ms.
 * @param {number} value
 * @param {string} unit
 * @param {(value: number, unit: string) => string} write How the digits are written; `short` for an axis.
 * @returns {string} */
export function withUnit(value, unit, write = digits) {
  const next = NEXT_UNITS.get(unit);
  if (next && Math.abs(value) >= 1e3) return withUnit(value / 1e3, next, write);
  if (unit === "ratio") return withUnit(100 * value, "%", write);
  if (unit === "bytes" || unit === "bytes/s") {
    const power = Math.min(Math.max(Math.floor(Math.log2(Math.abs(value)) / 10), 0), 4);
    return `${(value / 1024 ** power).toFixed(power === 0 ? 0 : 1)} ${BYTE_UNITS[power]}${unit.slice("bytes".length)}`;
  }
  // Thousands of seconds would read as kiloseconds.
  const text = unit === "s" ? digits(value, unit) : write(value, unit);
  return unit ? `${text} ${unit}` : text;
}
