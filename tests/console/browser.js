// Chromium for the tests. Each page is watched: an uncaught error, a breach of the content security policy, an alert box or a request
// to another host fails its test.

import assert from "node:assert/strict";
import { existsSync } from "node:fs";
import { delimiter, join } from "node:path";
import { after, test } from "node:test";
import axe from "axe-core";
import { chromium } from "playwright-core";

/** @import { Locator, Page } from "playwright-core" */

/** The same as in scene.py. */
export const MARKUP = `<img src=x onerror="alert(1)"></td><script>alert(2)</script>&amp;'`;

const LIMIT_MS = 30_000;
const WIDE = { width: 1360, height: 860 };
const NARROW = { width: 380, height: 760 };

const browser = await chromium.launch({
  executablePath: findChromium(),
  args: ["--disable-gpu", "--disable-quic", "--disable-background-networking", "--disable-component-update", "--disable-sync"],
});
const context = await browser.newContext({ viewport: WIDE, reducedMotion: "reduce", timezoneId: "Asia/Kolkata" });
context.setDefaultTimeout(LIMIT_MS);
after(() => browser.close());

/** @type {string[]} */
const faults = [];
context.on("page", watch);
// One for all tests: a new one, with axe in it, takes longer than most of them.
const tab = await context.newPage();

const { CONSOLE_ASSETS: assets, CONSOLE_SCREENSHOTS: screenshots } = process.env;
if (assets) {
  await context.route("**/assets/**", (route) => {
    return route.fulfill({ path: join(assets, new URL(route.request().url()).pathname.replace("/assets/", "")) });
  });
}

/**
 * A variable that the end-to-end test sets.
 * @param {string} name
 */
export function setting(name) {
  return process.env[name] ?? assert.fail(`${name} is not set: run scripts/test e2e console_pages`);
}

/**
 * A test that begins at `url`, logged out.
 * @param {string} name
 * @param {string} url
 * @param {(page: Page) => Promise<void>} body
 */
export function pageTest(name, url, body) {
  test(name, async () => {
    try {
      const hadSession = (await context.cookies()).length > 0;
      await context.clearCookies();
      await (hadSession || new URL(url).origin !== new URL(tab.url()).origin ? tab.goto(url) : visit(tab, url));
      await body(tab);
    } catch (error) {
      faults.push(`${error instanceof Error ? error.stack : error}\n${tab.url()}\n${await tab.locator("body").innerText()}`);
    }
    const report = faults.splice(0).join("\n");
    assert.ok(report === "", report);
  });
}

/**
 * Goes to an address as the browser's history does, without loading the scripts again.
 * @param {Page} page
 * @param {string} url
 */
export function visit(page, url) {
  return page.evaluate((address) => {
    history.pushState(null, "", address);
    dispatchEvent(new PopStateEvent("popstate"));
  }, url);
}

/**
 * Waits until `scope` shows each text.
 * @param {Page | Locator} scope
 * @param {...(string | RegExp)} texts
 */
export async function sees(scope, ...texts) {
  for (const text of texts) await scope.getByText(text).filter({ visible: true }).first().waitFor();
}

/**
 * The rows of a table that have each text.
 * @param {Page} page
 * @param {string} table
 * @param {...(string | RegExp)} texts
 */
export function rows(page, table, ...texts) {
  const all = page.locator(`table[aria-label="${table}"] tbody tr`);
  return texts.reduce((found, hasText) => found.filter({ hasText }), all);
}

/**
 * @param {Page | Locator} scope
 * @param {string} name
 */
export function press(scope, name) {
  return scope.getByRole("button", { name, exact: true }).click();
}

/**
 * @param {Page | Locator} scope
 * @param {string} name
 */
export function follow(scope, name) {
  return scope.getByRole("link", { name, exact: true }).first().click();
}

/**
 * Fills in the open dialog and submits it.
 * @param {Page} page
 * @param {Record<string, string>} fields By their labels.
 * @param {string} verb
 */
export async function submit(page, fields, verb) {
  const dialog = page.locator("dialog[open]");
  for (const [label, value] of Object.entries(fields)) await dialog.getByLabel(label, { exact: true }).fill(value);
  await press(dialog, verb);
}

/**
 * Checks the view as it is now: axe's rules in the light theme, contrast in the dark one, and that a narrow window needs no scrolling
 * sideways. With CONSOLE_SCREENSHOTS it keeps a picture of each.
 * @param {Page} page
 * @param {string} name
 */
export async function audit(page, name) {
  await page.locator("[aria-busy], .loading").first().waitFor({ state: "detached" });
  if (!(await page.evaluate("'axe' in window"))) await page.evaluate(axe.source);
  const picture = (/** @type {string} */ look) =>
    screenshots && page.screenshot({ path: join(screenshots, `${name}-${look}.png`), fullPage: true });
  for (const colorScheme of /** @type {const} */ (["dark", "light"])) {
    await page.emulateMedia({ colorScheme });
    const options = { preload: false, resultTypes: ["violations"], ...(colorScheme === "dark" && { runOnly: ["color-contrast"] }) };
    // Later rows of a table are like the first ones, and each costs time.
    /** @type {import("axe-core").Result[]} */
    const violations = await page.evaluate(
      `axe.run({ exclude: ["tbody tr:nth-child(n+14)"] }, ${JSON.stringify(options)}).then((all) => all.violations)`,
    );
    await picture(colorScheme);
    assert.deepEqual(
      violations.map(({ id, nodes }) => `${name}, ${colorScheme}: ${id}: ${nodes[0]?.html}: ${nodes[0]?.failureSummary}`),
      [],
    );
  }
  await page.setViewportSize(NARROW);
  await picture("narrow");
  const width = await page.evaluate(() => document.documentElement.scrollWidth);
  assert.ok(width <= NARROW.width, `${name} is ${width} pixels wide in a narrow window`);
  const overflowing = await page
    .locator(".scroll, .payload, dialog")
    .evaluateAll((all) => all.filter((one) => one.scrollWidth > one.clientWidth).map((one) => one.ariaLabel));
  await page.setViewportSize(WIDE);
  assert.deepEqual(overflowing, [], `${name} has content off the screen in a narrow window`);
}

/** @param {Page} page */
function watch(page) {
  page.on("pageerror", (error) => faults.push(`uncaught: ${error.stack}`));
  page.on("dialog", (box) => {
    faults.push(`a box says: ${box.message()}`);
    void box.dismiss();
  });
  page.on("request", (request) => {
    if (new URL(request.url()).hostname !== "127.0.0.1") faults.push(`a request to ${request.url()}`);
  });
  page.on("console", (message) => {
    // The browser logs each refusal of the API as an error.
    if (message.type() === "error" && !message.location().url.includes("/api/")) faults.push(`logged: ${message.text()}`);
  });
}

function findChromium() {
  const folders = (process.env.PATH ?? "").split(delimiter);
  const paths = ["chromium", "chromium-browser"].flatMap((name) => folders.map((folder) => join(folder, name)));
  return paths.find((path) => existsSync(path)) ?? assert.fail("chromium is not on PATH: run scripts/tools browser");
}
