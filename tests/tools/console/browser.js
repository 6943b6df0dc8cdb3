// Starts Chromium, and opens pages that report every script error and policy violation.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createRequire } from 'node:module';

/** @import { Browser, BrowserContextOptions, Locator, Page } from 'playwright-core' */

/** Only a hang takes this long. */
export const DEADLINE_MS = 120_000;
const TAB_PRESSES_MAX = 200;

/**
 * The script errors and policy violations of all pages so far.
 * @type {string[]}
 */
export const faults = [];

export function launch() {
  const require = createRequire(new URL('../../../target/tools/console/', import.meta.url));
  /** @type {import('playwright-core')} */
  const { chromium } = require('playwright-core');
  const name = process.env.TOLLGATE_CHROMIUM ?? 'chromium';
  return chromium.launch({
    executablePath: execFileSync('sh', ['-c', 'command -v "$0"', name], { encoding: 'utf8' }).trim(),
    args: ['--disable-gpu', '--disable-quic', '--disable-background-networking', '--disable-component-update', '--disable-sync'],
    timeout: DEADLINE_MS,
  });
}

/**
 * Opens a page with its own storage.
 * @param {Browser} browser
 * @param {BrowserContextOptions} [options]
 */
export async function newPage(browser, options) {
  const context = await browser.newContext({ viewport: { width: 1360, height: 860 }, ...options });
  context.setDefaultTimeout(DEADLINE_MS);
  const page = await context.newPage();
  page.on('pageerror', (error) => faults.push(`${page.url()}: ${error.stack}`));
  await page.exposeFunction('reportViolation', (/** @type {string} */ text) => faults.push(`${page.url()}: ${text}`));
  await page.addInitScript(() => {
    document.addEventListener('securitypolicyviolation', (event) =>
      Reflect.get(window, 'reportViolation')(`${event.violatedDirective} blocked ${event.blockedURI} in ${event.sourceFile}`));
  });
  page.on('response', (response) => {
    if (response.url().includes('/console') && !response.ok()) faults.push(`${response.url()}: status ${response.status()}`);
  });
  return page;
}

/** @param {Locator} target */
export function hasFocus(target) {
  return target.evaluate((element) => element === document.activeElement);
}

/**
 * Moves the focus to an element with Tab and Shift-Tab alone.
 * @param {Locator} target
 */
export async function tabTo(target) {
  await target.waitFor();
  const handle = await target.elementHandle();
  for (let presses = 0; presses < TAB_PRESSES_MAX; presses += 1) {
    const key = await handle?.evaluate((element) => {
      const focused = document.activeElement ?? document.body;
      if (focused === element) return null;
      return focused.compareDocumentPosition(element) & Node.DOCUMENT_POSITION_PRECEDING ? 'Shift+Tab' : 'Tab';
    });
    if (!key) return;
    await target.page().keyboard.press(key);
  }
  assert.fail(`the Tab key does not reach ${target}`);
}

/**
 * Activates a button or link with the keyboard.
 * @param {Page | Locator} within
 * @param {'button' | 'link'} role
 * @param {string | RegExp} name
 */
export async function press(within, role, name) {
  const target = within.getByRole(role, { name, exact: true });
  await tabTo(target);
  await target.page().keyboard.press('Enter');
}

/**
 * Types into a field with the keyboard.
 * @param {Page} page
 * @param {string} label
 * @param {string} text
 */
export async function type(page, label, text) {
  await tabTo(page.getByLabel(label, { exact: true }));
  await page.keyboard.type(text);
}
