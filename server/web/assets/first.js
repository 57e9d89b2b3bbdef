// An empty installation: copies examples, and watches the ledger until something is accepted.
// The page does not reload itself meanwhile, which would drop the text that the reader has selected.
import { onServer } from "./address.js";
const POLL_MS = 1000;
const COPIED_MS = 2000;

/** @returns {Promise<string | undefined>} The notice that applies; undefined while the server is unreachable. */
async function state() {
  try {
    const response = await fetch(onServer("/api/ledger"));
    if (!response.ok) return undefined;
    const { received, rejected } = await response.json();
    if (received > rejected) return "arrived";
    return rejected > 0 ? "rejected" : "waiting";
  } catch {
    return undefined;
  }
}

/** @returns {Promise<void>} */
async function watch() {
  const current = await state();
  if (current) {
    for (const notice of document.querySelectorAll("#first [data-state]")) notice.toggleAttribute("hidden", notice.getAttribute("data-state") !== current);
  }
  if (current === "arrived") document.querySelector("#first .arrived")?.scrollIntoView({ block: "center" });
  else setTimeout(watch, POLL_MS);
}

// Browsers offer the clipboard only on HTTPS and on loopback.
for (const button of navigator.clipboard ? document.querySelectorAll("#first [data-copy]") : []) {
  const label = /** @type {Text} */ (button.firstChild);
  button.removeAttribute("hidden");
  button.addEventListener("click", async () => {
    await navigator.clipboard.writeText(`${button.closest("section")?.querySelector(".code")?.textContent}\n`);
    label.data = "Copied";
    setTimeout(() => { label.data = "Copy"; }, COPIED_MS);
  });
}
watch();

export {};
