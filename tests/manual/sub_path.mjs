// Uses the web UI under a sub-path, and prints as JSON what it saw and what went astray.
// Arguments: the node_modules with Playwright, the public URL, ann's password, and the URL that takes messages.
import { createServer } from "node:http";
import { Browser } from "../page/browser.mjs";

const [modules, base, password, intake] = process.argv.slice(2);
const browser = await Browser.start(modules);
const astray = new Set();
const visited = [];

// To a browser, `localhost` is another site than 127.0.0.1.
const chat = createServer((_, response) => response.setHeader("content-type", "text/html").end(`<a href="${base}/messages">alert</a>`));
await new Promise((listening) => { chat.listen(0, "127.0.0.1", listening); });
const chatUrl = `http://localhost:${chat.address().port}/`;

try {
  const page = await browser.context.newPage();
  page.on("pageerror", (error) => astray.add(error.message));
  page.on("response", (response) => {
    const isOwn = response.url().startsWith(`${base}/`);
    if (!response.url().startsWith(chatUrl) && (!isOwn || response.status() >= 400)) astray.add(`${response.status()} ${response.url()}`);
  });
  const addresses = (selector) => page.locator(selector).evaluateAll((all) => all.map((it) => it.href ?? new URL(it.getAttribute("action"), location.href).href));

  await page.goto(`${base}/explore?sql=select+6+*+7+as+answer`);
  await page.locator("input[name=user]").fill("ann");
  await page.locator("input[name=password]").fill(password);
  await page.keyboard.press("Enter");
  await page.locator("#result td", { hasText: "42" }).waitFor();
  await page.locator(".editor .cm-content").waitFor();

  for (const view of new Set(await addresses("nav a[href]"))) {
    await page.goto(view);
    visited.push(new URL(page.url()).pathname);
    for (const address of await addresses("a[href], form[action]")) {
      if (new URL(address).host === new URL(base).host && !address.startsWith(`${base}/`)) astray.add(`${address} on ${view}`);
    }
  }

  await page.goto(`${base}/live`);
  await page.locator(".connection.on").waitFor();
  await fetch(intake, { method: "POST", body: JSON.stringify({ type: "t", payload: 'now <a href="/cart">' }) });
  await page.getByText('now <a href="/cart">').first().waitFor();

  await page.goto(chatUrl);
  await Promise.all([page.waitForURL(/\/metlog\//), page.getByRole("link").click()]);
  const afterLink = new URL(page.url()).pathname;

  await Promise.all([page.waitForURL(/\/login/), page.locator(".user button").click()]);
  const afterLogout = new URL(page.url()).pathname;
  const cookies = (await browser.context.cookies(base)).map((cookie) => cookie.name);
  console.log(JSON.stringify({ astray: [...astray], visited, afterLink, afterLogout, cookies }));
} finally {
  chat.close();
  await browser.stop();
}
