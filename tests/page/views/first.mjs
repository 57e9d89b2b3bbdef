// An empty installation: its examples, and the notices when something arrives.
import { spawn } from "node:child_process";
import { once } from "node:events";
import { join } from "node:path";
import { check } from "../browser.mjs";

export default async function first(browser, server) {
  const options = ["--config", join(server.folder, "metlog.toml"), "--data", join(server.folder, "empty")];
  const empty = spawn(server.binary, ["up", ...options, ...["--http", "--metlog", "--statsd"].flatMap((flag) => [flag, "127.0.0.1:0"])], { stdio: ["ignore", "pipe", "inherit"] });
  let text = "";
  empty.stdout.on("data", (more) => { text += more; });
  try {
    await server.until("the empty server is up", () => /web UI +http\S+\n/.test(text));
    const base = text.match(/web UI +(http\S+)\//)[1];
    const port = Number(text.match(/^ +metlog +\S+:(\d+)/m)[1]);
    await browser.context.grantPermissions(["clipboard-read", "clipboard-write"], { origin: base });
    const page = await browser.open("/", { base });
    const titles = await page.locator("#first h3").allTextContents();
    check(titles.join() === "Rust,Python,JavaScript,Shell,statsd,OpenTelemetry", `examples: ${titles}`);
    await page.getByRole("button", { name: "Copy the example for Python" }).press("Enter");
    await page.getByRole("button", { name: "Copied" }).waitFor();
    check((await page.evaluate(() => navigator.clipboard.readText())).includes(`destinations=["127.0.0.1:${port}"]`), "the example is copied");
    await browser.judge(page, "first");
    await server.datagrams(port, ["{broken"]);
    await page.getByRole("link", { name: "See why" }).waitFor();
    await server.datagrams(port, [JSON.stringify({ type: "hello", payload: "first message" })]);
    await page.locator("#first .arrived").getByRole("link", { name: "Logs" }).click();
    await page.getByText("first message").first().waitFor();
  } finally {
    empty.kill("SIGTERM");
    await once(empty, "exit");
  }
}
