// Finds the elements that the server is known to have written, and creates others.

/** @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Partial<HTMLElementTagNameMap[Tag]>} properties
 * @param {...(Node | string)} children Strings become text, never HTML.
 * @returns {HTMLElementTagNameMap[Tag]} */
export function create(tag, properties, ...children) {
  const element = Object.assign(document.createElement(tag), properties);
  element.append(...children);
  return element;
}

/** @type {(root: ParentNode, selector: string) => HTMLElement[]} */
export const all = (root, selector) => [...root.querySelectorAll(selector)].filter((element) => element instanceof HTMLElement);

/** @type {(root: ParentNode, selector: string) => HTMLElement} */
export const one = (root, selector) => /** @type {HTMLElement} */ (root.querySelector(selector));

/** The element of an event, or the nearest around it, that matches.
 * @type {(target: EventTarget | null, selector: string) => HTMLElement | null} */
export const around = (target, selector) => (target instanceof Element ? target.closest(selector) : null);
