// Where the server's paths are, if a proxy shows it under a sub-path. The server moves the links of its pages itself.

/** Every page has its icon at /assets/HASH/icon.svg below the sub-path. */
const ICON = new URL(document.querySelector("link[rel=icon]")?.getAttribute("href") ?? "/", location.href);

/** The sub-path, or "". */
const SUB_PATH = new URL("../..", ICON).pathname.slice(0, -1);

/** The URL of one of the server's paths, such as `/api/tail`. Any other address is resolved as a link would be.
 * @param {string} path */
export const onServer = (path) => new URL(path.startsWith("/") ? SUB_PATH + path : path, location.href);

/** The server's own path of a URL: the reverse of `onServer`.
 * @param {string} address */
export const pathOf = (address) => new URL(address).pathname.slice(SUB_PATH.length) || "/";

/** Gives an address the time range that a click has chosen, with the way back to the page's own.
 * @param {URL} address
 * @param {number} from In ms since 1970.
 * @param {number} to */
export function narrow(address, from, to) {
  address.searchParams.set("from", new Date(from).toISOString());
  address.searchParams.set("to", new Date(to).toISOString());
  address.searchParams.set("back-to", document.querySelector(".picker")?.getAttribute("data-back") ?? "");
}
