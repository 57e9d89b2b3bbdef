// Completion for PromQL: the names of metrics and functions, and a selector's labels and their values.
import { onServer } from "./address.js";

/** @typedef {{label: string, type: string, apply?: string, boost?: number}} Option */

/** The most names to fetch for one list. */
const LIMIT = "10000";
const STRING = String.raw`"(?:[^"\\]|\\.)*"`;
/** An open selector: its metric, its finished matchers, and the matcher that is being typed. */
const SELECTOR = new RegExp(String.raw`([\w:]*)\s*\{((?:(?:${STRING}|[^"{},])*,)*)((?:${STRING}|[^"{},])*(?:"(?:[^"\\]|\\.)*)?)$`);
const VALUE = new RegExp(String.raw`^\s*(\w+|${STRING})\s*(?:=~?|![=~])\s*"((?:[^"\\]|\\.)*)$`);
const LABEL_LIST = /\b(?:by|without|on|ignoring|group_left|group_right)\s*\([^()]*$/i;

/** @type {Map<string, Promise<string[]>>} */
const lists = new Map();

/** Fetches a list once. A failure leaves it empty until the next keystroke.
 * @param {string} route
 * @param {Record<string, string>} parameters
 * @returns {Promise<string[]>} */
function list(route, parameters) {
  const url = `/prometheus/api/v1/${route}?${new URLSearchParams({ ...parameters, limit: LIMIT })}`;
  const found = lists.get(url) ?? fetch(onServer(url)).then(async (response) => [...(await response.json()).data]).catch(() => {
    lists.delete(url);
    return [];
  });
  lists.set(url, found);
  return found;
}

/** Returns a completion source for the editor.
 * @param {string[]} functions
 * @param {Record<string, string>} range The `start` and `end` of the series to offer.
 * @returns {(before: string, isRequested: boolean) => Promise<{length: number, options: Option[]} | null>} From the text
 *   before the cursor, what could replace its last `length` characters. */
export function completer(functions, range) {
  const calls = functions.map((name) => ({ label: name, type: "function", apply: `${name}(` }));
  /** @type {(matchers: string) => Record<string, string>} */
  const narrowed = (matchers) => (matchers.trim() ? { ...range, "match[]": `{${matchers}}` } : range);
  /** @type {(matchers: string) => Promise<Option[]>} */
  const labels = async (matchers) => (await list("labels", narrowed(matchers)))
    .filter((name) => name !== "__name__")
    .map((name) => ({ label: name, type: "property", apply: /^[a-z_]\w*$/i.test(name) ? name : JSON.stringify(name) }));

  return async (before, isRequested) => {
    const word = before.slice(-200).match(/[\w:]*$/)?.[0] ?? "";
    const selector = before.slice(-2000).match(SELECTOR);
    if (selector) {
      const [, metric, finished, current] = selector;
      const matchers = (metric ? `"${metric}",` : "") + finished;
      const value = current.match(VALUE);
      if (!value) return current.trim() === word ? { length: word.length, options: await labels(matchers) } : null;
      const values = await list(`label/${encodeURIComponent(value[1].replaceAll('"', ""))}/values`, narrowed(matchers));
      return { length: value[2].length, options: values.map((text) => ({ label: text, type: "text", apply: JSON.stringify(text).slice(1, -1) })) };
    }
    if (LABEL_LIST.test(before)) return { length: word.length, options: await labels("") };
    if (!isRequested && !/^[a-z_]/i.test(word)) return null;
    const names = await list("label/__name__/values", range);
    const metrics = names.map((name) => ({ label: name, type: "variable", boost: 1, apply: /^[a-z_:][\w:]*$/i.test(name) ? name : `{${JSON.stringify(name)}}` }));
    return { length: word.length, options: [...metrics, ...calls] };
  };
}
