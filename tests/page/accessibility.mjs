// Finds faults of accessibility with axe, without checking anything twice.
//
// Measuring contrast is the dearest part of axe, and most text looks like text that it has measured before. So it measures only new *looks*: a
// look is a kind of element with its font, its colour and the backgrounds behind it. The dark theme changes nothing but colours, so a page that
// has passed in the light one needs only the rules about those, and only if it has new looks.
import { readFileSync } from "node:fs";

const COLOUR_RULES = ["color-contrast", "link-in-text-block"];
/** axe can never measure some looks, such as text for screen readers. Each is tried this often. */
const ATTEMPTS = 3;

/** Runs in the page. Gives the attribute `data-look` to the first few texts of each look that is not settled, and returns those looks. */
function markNewLooks(settled) {
  // More than one, since axe cannot measure text that is covered or scrolled out of sight.
  const EXAMPLES = 3;
  const examples = new Map(settled.map((look) => [look, EXAMPLES]));
  const layers = new Map();
  const marked = new Set();
  for (const element of document.querySelectorAll("html, body, body *")) {
    element.removeAttribute("data-look");
    const style = getComputedStyle(element);
    const layer = `${style.backgroundColor} ${style.backgroundImage} ${style.opacity};`;
    layers.set(element, (layers.get(element.parentElement) ?? "") + (layer === "rgba(0, 0, 0, 0) none 1;" ? "" : layer));
    const hasText = element.matches("input, select, textarea") || [...element.childNodes].some((node) => node.nodeType === document.TEXT_NODE && /\w/.test(node.data));
    if (!hasText || !element.checkVisibility()) continue;
    const asLink = element.matches("a") ? [style.textDecorationLine, getComputedStyle(element.parentElement).color] : [];
    const look = [element.tagName, element.getAttribute("class"), style.color, style.fontSize, style.fontWeight, layers.get(element), ...asLink].join();
    const count = examples.get(look) ?? 0;
    if (count === EXAMPLES) continue;
    examples.set(look, count + 1);
    element.setAttribute("data-look", look);
    marked.add(look);
  }
  return [...marked];
}

/** Runs in the page. Applies these rules, or else all. */
async function runAxe(rules) {
  const { axe } = window;
  axe.configure({ rules: [{ id: "color-contrast", selector: "[data-look]" }] });
  const chosen = rules ? { runOnly: rules } : { rules: { "target-size": { enabled: true } } };
  // Finding a selector for each element that has passed would take longer than the checks.
  const { passes, violations } = await axe.run(document, { ...chosen, selectors: false, elementRef: true });
  // An open menu, or a heading that stays in sight, covers other targets only for a moment.
  const isCovered = ({ any }) => any.some(({ data }) => data?.messageKey?.startsWith("partiallyObscured"));
  const found = violations.map((it) => ({ ...it, nodes: it.nodes.filter((node) => !isCovered(node)) })).filter(({ nodes }) => nodes.length > 0);
  const describe = ({ html, failureSummary }) => `${html.slice(0, 200)} ${failureSummary.split("\n")[1] ?? ""}`;
  return {
    passed: passes.find(({ id }) => id === "color-contrast")?.nodes.map(({ element }) => element.getAttribute("data-look")) ?? [],
    faults: found.map(({ id, impact, nodes }) => `axe ${impact} ${id}: ${nodes.slice(0, 3).map(describe).join(" | ")}`),
  };
}

export class Accessibility {
  constructor(axeFile) {
    this.source = readFileSync(axeFile, "utf8");
    this.settled = new Set();
    this.attempts = new Map();
  }

  /** The faults of a page as it is now. */
  async faults(page, { onlyColours = false } = {}) {
    const looks = await page.evaluate(markNewLooks, [...this.settled]);
    if (onlyColours && looks.length === 0) return [];
    // Evaluated by the debugger, which the page's policy does not hold back.
    if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(this.source);
    const { passed, faults } = await page.evaluate(runAxe, onlyColours ? COLOUR_RULES : undefined);
    for (const look of faults.length === 0 ? looks : []) {
      this.attempts.set(look, (this.attempts.get(look) ?? 0) + 1);
      if (passed.includes(look) || this.attempts.get(look) === ATTEMPTS) this.settled.add(look);
    }
    return faults;
  }
}
