// Starts Chromium, and fails a test on any error or policy violation in a page.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { createRequire } from "node:module";
import { after } from "node:test";

/** @typedef {import("playwright-core").Page} Page */

const require = createRequire(new URL("../../src/console/", import.meta.url));
const AXE = readFileSync(require.resolve("axe-core/axe.min.js"), "utf8");
/** @type {import("playwright-core")} */
const { chromium } = require("playwright-core");

const TIMEOUT_MS = 45_000;

export const browser = await chromium.launch({ executablePath: process.env.CHROMIUM, args: ["--disable-gpu"] });
after(() => browser.close());

/**
 * Runs `act` in a page of a new profile.
 * @param {string} url
 * @param {(page: Page) => Promise<void>} act
 */
export async function inPage(url, act) {
  const context = await browser.newContext({ viewport: { width: 1360, height: 860 } });
  const page = await context.newPage();
  page.setDefaultTimeout(TIMEOUT_MS);
  /** @type {string[]} */
  const problems = [];
  page.on("pageerror", (error) => problems.push(String(error.stack)));
  page.on("console", (line) => /Content Security|Trusted/.test(line.text()) && problems.push(line.text()));
  page.on(
    "request",
    (request) => new URL(request.url()).origin === new URL(url).origin || problems.push(request.url()),
  );
  try {
    await page.goto(url);
    await act(page);
  } catch (error) {
    problems.push(String(error.stack), `The page has: ${(await page.locator("body").innerText()).slice(0, 1500)}`);
  }
  await context.close();
  if (problems.length > 0) assert.fail(problems.join("\n"));
}

/** @type {(page: Page, name: string) => Promise<void>} */
export const press = (page, name) => page.getByRole("button", { name, exact: true }).click();

/** Presses a button of the open dialog. @type {(page: Page, name: string) => Promise<void>} */
export const submit = (page, name) => page.getByRole("dialog").getByRole("button", { name, exact: true }).click();

/** @type {(page: Page, name: string) => Promise<void>} */
export const follow = (page, name) => page.getByRole("link", { name }).first().click();

/** Waits for a text, within the region of that name if one is given. @type {(page: Page, text: string | RegExp, region?: string) => Promise<void>} */
export const see = (page, text, region) =>
  (region ? page.getByRole("region", { name: region, exact: true }) : page).getByText(text).first().waitFor();

/** @type {(page: Page, text: string) => Promise<void>} */
export async function type(page, text) {
  await page.getByRole("textbox", { name: "Value" }).press("Control+a");
  await page.keyboard.press("Backspace");
  await page.keyboard.insertText(text);
}

/** Presses Save, and waits until the editor has the new version. @type {(page: Page, writes: number) => Promise<void>} */
export async function save(page, writes) {
  await press(page, "Save");
  await see(page, `· ${writes} write`);
}

/** Submits the open dialog, and waits for its success. @type {(page: Page, name: string) => Promise<void>} */
export async function finish(page, name) {
  await submit(page, name);
  await page.getByRole("dialog").waitFor({ state: "detached" });
}

/** @type {(page: Page, route: string) => Promise<unknown>} */
export const visit = (page, route) => page.evaluate((hash) => (location.hash = hash), `#/${route}`);

/** Exports the open prefix, and returns the file's text. @type {(page: Page) => Promise<string>} */
export async function exported(page) {
  await press(page, "Export");
  const [download] = await Promise.all([page.waitForEvent("download"), finish(page, "Download")]);
  return readFileSync(await download.path(), "utf8");
}

/** Fails on whatever axe-core finds. @type {(page: Page) => Promise<void>} */
async function checkAccessibility(page) {
  if (!(await page.evaluate(() => "axe" in window))) await page.evaluate(AXE);
  const found = await page.evaluate(async () => {
    const { violations } = await window.axe.run({ resultTypes: ["violations"], preload: false });
    return violations.map(({ id, nodes: [first] }) => `${id}: ${first.html.slice(0, 200)} ${first.failureSummary}`);
  });
  assert.deepEqual(found, []);
}

/**
 * Saves the page in both themes and at the width of a phone, if QUORATE_SCREENSHOTS names a directory. In any case it
 * checks that the page is accessible in both themes, and fits a phone.
 * @param {Page} page
 * @param {string} name
 */
export async function look(page, name) {
  const directory = process.env.QUORATE_SCREENSHOTS;
  const desktop = page.viewportSize();
  for (const colorScheme of ["dark", "light"]) {
    await page.emulateMedia({ colorScheme });
    await checkAccessibility(page);
    if (!directory) continue;
    await page.waitForTimeout(1200);
    await page.screenshot({ path: `${directory}/${name}-${colorScheme}.png` });
  }
  await page.setViewportSize({ width: 390, height: 844 });
  await page.waitForFunction(() => document.documentElement.scrollWidth <= 390);
  if (directory) await page.screenshot({ path: `${directory}/${name}-phone.png`, fullPage: true });
  await page.setViewportSize(desktop);
}

export async function beginImport(page, text) {
  await press(page, "Import");
  await page
    .getByLabel("File")
    .setInputFiles({ name: "keys.json", mimeType: "application/json", buffer: Buffer.from(text) });
  await page.getByLabel("Overwrite keys").check();
}

export async function endImport(page, counts) {
  await page.getByRole("button", { name: /^Import \d/ }).click();
  await see(page, `Done: ${counts}`);
  await finish(page, "Close");
}

/** Submits a name in the open dialog, and waits for a text. @type {(page: Page, name: string, text: string) => Promise<void>} */
export async function tryRename(page, name, text) {
  await page.getByLabel("New name").fill(name);
  await submit(page, "Rename");
  await see(page, text);
}
