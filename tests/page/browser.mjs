// A headless Chromium, and what every view is held to.
import { readFileSync } from "node:fs";
import { mkdtempSync, rmSync } from "node:fs";
import { createRequire } from "node:module";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { Accessibility } from "./accessibility.mjs";

const CHROMIUM = ["/usr/bin/chromium-headless-shell", "/usr/bin/chromium", "/usr/bin/chromium-browser", "/usr/bin/google-chrome"];
const FLAGS = ["--headless", "--no-sandbox", "--disable-gpu", "--disable-quic", "--no-first-run", "--disable-background-networking", "--disable-component-update", "--disable-sync", "--no-proxy-server", "--host-resolver-rules=MAP metlog.test 127.0.0.1"];

const SIZES = { wide: { width: 1440, height: 900 }, narrow: { width: 390, height: 800 } };

export class Browser {
  static async start(modules, server, shots) {
    const require = createRequire(join(modules, "x.js"));
    const { chromium } = require("playwright-core");
    const browser = new Browser();
    browser.accessibility = new Accessibility(require.resolve("axe-core/axe.min.js"));
    browser.server = server;
    browser.shots = shots;
    browser.faults = [];
    browser.pages = new Set();
    browser.profile = mkdtempSync(join(tmpdir(), "metlog-chromium-"));
    const executablePath = CHROMIUM.find((path) => { try { readFileSync(path, { flag: "r" }); return true; } catch { return false; } });
    if (!executablePath) throw new Error(`there is no ${CHROMIUM.join(", ")}`);
    // Not headless by playwright's own flag, which wants another binary: FLAGS has Chromium's.
    browser.context = await chromium.launchPersistentContext(browser.profile, { executablePath, args: FLAGS, viewport: SIZES.wide, timezoneId: "Asia/Kolkata", acceptDownloads: true });
    browser.context.setDefaultTimeout(60_000);
    return browser;
  }

  /** Opens a path of the page. Whatever its scripts and its policy complain about is a fault. */
  async open(path, options = {}) {
    const page = await (options.context ?? this.context).newPage();
    this.pages.add(page);
    page.on("pageerror", (error) => this.faults.push(`${path}: ${error.message}`));
    page.on("console", (message) => {
      // A refused request is said by the page itself; and what a test does on purpose is no fault.
      if (message.type() === "error" && !/Failed to load resource/.test(message.text())) this.faults.push(`${path}: ${message.text()}`);
    });
    page.on("request", (request) => {
      if (!request.url().startsWith(options.base ?? this.server.base) && !request.url().startsWith("data:") && !request.url().startsWith("blob:")) this.faults.push(`${path}: asks for ${request.url()}`);
    });
    await page.addInitScript(() => {
      window.reports = [];
      document.addEventListener("securitypolicyviolation", (event) => window.reports.push(`${event.violatedDirective} ${event.blockedURI} ${event.sample}`));
    });
    await page.goto((options.base ?? this.server.base) + path);
    return page;
  }

  /** No CSP report, nothing hostile ran, no fault of accessibility; and pictures, where they are wanted. */
  async judge(page, name) {
    await page.waitForLoadState();
    await page.locator(".previews[aria-busy]").waitFor({ state: "detached" });
    await holdRefresh(page);
    const { reports, hacked, images } = await page.evaluate(() => ({ reports: window.reports, hacked: window.hacked, images: document.querySelectorAll("img[src='x'], a[href^='javascript:']").length }));
    if (reports.length > 0) this.faults.push(`${name}: content security policy: ${reports.join("; ")}`);
    if (hacked !== undefined || images > 0) this.faults.push(`${name}: text of others became more than text`);
    // The themes differ only in their colours, so one of them shows whether the page fits.
    for (const [size, viewport] of Object.entries(SIZES)) {
      await resize(page, viewport);
      const wide = await tooWide(page);
      if (wide.length > 0) this.faults.push(`${name}: too wide (${size}): ${wide.join(", ")}`);
      for (const colorScheme of this.shots ? ["dark", "light"] : []) {
        await page.emulateMedia({ colorScheme });
        await resize(page, viewport);
        await page.screenshot({ path: join(this.shots, `${name}-${colorScheme}-${size}.png`), fullPage: true });
      }
    }
    await this.axeOf(page, `${name} (light)`);
    await page.emulateMedia({ colorScheme: "dark" });
    await resize(page, SIZES.narrow);
    await this.axeOf(page, `${name} (dark)`, { onlyColours: true });
    await page.emulateMedia({ colorScheme: "light" });
    await resize(page, SIZES.wide);
    await page.evaluate(() => window.releaseRefresh());
  }

  async axeOf(page, name, options) {
    for (const fault of await this.accessibility.faults(page, options)) this.faults.push(`${name}: ${fault}`);
  }

  assertClean() {
    const faults = this.faults.splice(0);
    if (faults.length > 0) throw new Error(faults.join("\n      "));
  }

  /** The last page as a picture, to see what went wrong. */
  async picture(name) {
    const page = [...this.pages].at(-1);
    if (this.shots && page) await page.screenshot({ path: join(this.shots, `${name}.png`) }).catch(() => {});
  }

  async closePages() {
    for (const page of this.pages) await page.close();
    this.pages.clear();
  }

  async stop() {
    await this.context.close();
    rmSync(this.profile, { recursive: true, force: true });
  }
}

/** The elements that keep the page wider than its window. */
async function tooWide(page) {
  const fits = () => page.evaluate(() => document.documentElement.scrollWidth <= document.documentElement.clientWidth + 1);
  for (let tries = 0; tries < 100; tries += 1) {
    if (await fits()) return [];
    await page.evaluate(() => new Promise(requestAnimationFrame));
  }
  return page.evaluate(() => {
    const end = document.documentElement.clientWidth;
    const beyond = [...document.querySelectorAll("body *")].filter((element) => element.getBoundingClientRect().right > end + 1 && !element.closest(".scroll, nav"));
    return beyond.slice(0, 4).map((element) => `${element.tagName}.${element.getAttribute("class")}`);
  });
}

/** Fails unless something is so. */
export function check(is, what) {
  if (!is) throw new Error(what);
}

/** Sets the size of the window, and waits for the frames in which charts follow. */
export async function resize(page, viewport) {
  await page.setViewportSize(viewport);
  await page.evaluate(async (width) => {
    while (window.innerWidth !== width) await new Promise(requestAnimationFrame);
    for (let frame = 0; frame < 3; frame += 1) await new Promise(requestAnimationFrame);
  }, viewport.width);
}

/** Keeps a page that refreshes itself from replacing its elements in the middle of a click, a drag or axe's run.
 * A hidden page keeps what is shown, even if its request is already under way. */
export async function holdRefresh(page) {
  await page.evaluate(() => {
    window.releaseRefresh = () => {
      if (Object.hasOwn(document, "hidden") && delete document.hidden) document.dispatchEvent(new Event("visibilitychange"));
    };
    if (document.querySelector("meta[name=refresh-seconds]")) Object.defineProperty(document, "hidden", { value: true, configurable: true });
  });
}

/** Drags on the chart of a figure, from one share of its width to another. */
export async function drag(page, selector, from, to) {
  const over = page.locator(`${selector} .u-over`).first();
  await over.scrollIntoViewIfNeeded();
  const { x, y, width, height } = await over.boundingBox();
  await page.mouse.move(x + width * from, y + height / 2);
  await page.mouse.down();
  await page.mouse.move(x + width * ((from + to) / 2), y + height / 2);
  await page.mouse.move(x + width * to, y + height / 2);
  await page.mouse.up();
}

/** Clicks a chart at a time in seconds and at a value, or in the middle of a series' bar, and waits for where that leads. */
export async function clickChart(page, selector, seconds, value) {
  await page.waitForLoadState();
  await holdRefresh(page);
  const figure = page.locator(`${selector} figure`).first();
  const position = await figure.evaluate(({ metlogPlot: plot }, [seconds, value]) => {
    const [series, index] = [plot.series.findIndex(({ label }) => label === value), plot.data[0].findLastIndex((at) => at <= seconds)];
    const height = series < 0 ? value : (plot.data[series][index] + (plot.data[series + 1]?.[index] ?? 0)) / 2;
    return { x: plot.valToPos(seconds, "x"), y: plot.valToPos(height, "y") };
  }, [seconds, value]);
  await Promise.all([page.waitForEvent("load"), figure.locator(".u-over").click({ position })]);
}
