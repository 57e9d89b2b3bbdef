// Text that was received, as text: what steers a display is shown instead of obeyed. As `text.rs` does on the server.
import { create } from "./elements.js";

const STEERS = /[\p{Cc}\u00ad\u061c\u180e\u200b-\u200f\u2028-\u202e\u2060-\u206f\ufeff\ufff9-\ufffb\u{e0000}-\u{e007f}]/u;
const NAMED = { "\n": "\\n", "\r": "\\r", "\t": "\\t" };

/** A text without the sequences that colour it in a terminal.
 * @param {string} text */
export const withoutColours = (text) => text.replace(new RegExp(`${String.fromCodePoint(0x1b)}\\[[\\d;:]*[mK]`, "g"), "");

/** The lines that say most about a text: its first, and in a stack trace the last exception.
 * @param {string} text
 * @returns {string[]} */
export function keyLines(text) {
  const lines = text.trim().split(/\r?\n/);
  const last = lines.findLast((line, at) => at > 0 && /^[ \t]/.test(lines[at - 1]) && /^(?![ \t]).*\p{L}/u.test(line));
  return last ? [lines[0], last] : [lines[0]];
}

/** The nodes that show a value; one of several lines keeps them.
 * @param {string} text
 * @returns {Node[]} */
export function value(text) {
  const lines = withoutColours(text).trimEnd().split(/\r?\n/);
  if (lines.length === 1) return visible(withoutColours(text));
  const pre = document.createElement("pre");
  for (const line of lines) pre.append(...visible(line.replaceAll("\t", "    ")), "\n");
  return [create("div", { className: "lines-of-text" }, pre)];
}

/** The nodes that show a text.
 * @param {string} text
 * @returns {Node[]} */
export function visible(text) {
  const nodes = [];
  let plain = "";
  const flush = () => {
    if (plain) nodes.push(document.createTextNode(plain));
    plain = "";
  };
  for (const letter of text) {
    if (!STEERS.test(letter)) {
      plain += letter;
      continue;
    }
    flush();
    const name = NAMED[letter] ?? `U+${letter.codePointAt(0).toString(16).toUpperCase().padStart(4, "0")}`;
    nodes.push(create("span", { className: "steers" }, name));
  }
  flush();
  return nodes;
}
