// The checks of every view do find faults, also on a page that has passed before.
import { check } from "../browser.mjs";

export default async function harness(browser) {
  const page = await browser.open("/reports");
  await browser.judge(page, "unharmed");
  browser.assertClean();
  await page.evaluate(() => {
    document.querySelector("h1").style.color = "black";
    [...document.querySelectorAll(".reports li a")].at(-1).parentElement.style.background = "light-dark(teal, black)";
    document.querySelector("main").append(document.createElement("button"));
    document.querySelector("main").style.minWidth = "500px";
  });
  await browser.judge(page, "harmed");
  const found = browser.faults.splice(0).join("\n");
  for (const fault of [/too wide \(narrow\)/, /light.*button-name/, /light.*color-contrast/, /dark.*color-contrast: <h1/]) check(fault.test(found), `${fault} is among: ${found}`);
}
