// What the scripts share that drive a `tollgate dev` with catalog.toml and portal.toml.
//
// Usage of each script: node SCRIPT GREETING TLS_DIRECTORY
// GREETING is the JSON that `dev` printed. The directory also has a certificate of the admin `bea`.
// If TOLLGATE_SCREENSHOTS names a directory, pictures of the pages are saved in it.

import assert from 'node:assert/strict';
import { randomUUID } from 'node:crypto';
import { readFile } from 'node:fs/promises';
import { setTimeout as sleep } from 'node:timers/promises';
import { DEADLINE_MS, faults, launch, press, type } from './browser.js';

/** @import { Browser, Locator, Page } from 'playwright-core' */

export const SCREENS = { desktop: { width: 1360, height: 860 }, phone: { width: 375, height: 740 } };
export const [greeting, tls] = [JSON.parse(process.argv[2]), process.argv[3]];
export const [consoleUrl, adminToken] = greeting.console.split('#token=');
export const MARKUP = '<img src=x onerror=alert(1)><b id="injected">&amp;</b>';

/**
 * Repeats `look` until it returns something.
 * @template T
 * @param {string} what
 * @param {() => Promise<T | false>} look
 * @returns {Promise<T>}
 */
export async function until(what, look) {
  const deadline = Date.now() + DEADLINE_MS;
  for (;;) {
    const found = await look();
    if (found) return found;
    assert.ok(Date.now() < deadline, `waited too long for ${what}`);
    await sleep(50);
  }
}

/**
 * Calls the admin API as the console's first user.
 * @param {string} method
 * @param {string} path
 * @param {object} [body]
 * @returns {Promise<any>}
 */
export function admin(method, path, body) {
  const headers = { Authorization: `Bearer ${adminToken}`, 'Content-Type': 'application/json', 'Idempotency-Key': randomUUID() };
  return until(path, async () => {
    const request = { method, headers, body: body && JSON.stringify({ reason: 'a test', ...body }) };
    const response = await fetch(`http://${greeting.admin}/admin/v1${path}`, request).catch(() => null);
    // The node closes old connections, which can coincide with a request.
    if (response === null) return false;
    const answer = await response.json();
    assert.ok(response.ok || response.status >= 503, `${method} ${path}: ${JSON.stringify(answer)}`);
    return response.ok && answer;
  });
}

/**
 * Checks a key at the edge until the edge gives this reason.
 * @param {string} credential
 * @param {string} reason
 */
export function edgeSays(credential, reason) {
  return until(`the reason ${reason}`, async () => {
    const body = JSON.stringify({ credential, method: 'GET', path: '/v1/orders', client_ip: '192.0.2.7' });
    const request = { method: 'POST', headers: { 'Content-Type': 'application/json' }, body };
    const response = await fetch(`http://${greeting.http}/v1/check`, request).catch(() => null);
    if (response === null) return false;
    const answer = await response.json();
    assert.ok(response.ok, JSON.stringify(answer));
    return answer.reason === reason;
  });
}

/** @type {(page: Page, title: string) => Promise<void>} */
export const heading = (page, title) => page.getByRole('heading', { level: 1, name: title, exact: true }).waitFor();

/** @type {(page: Page, text: string | RegExp) => Promise<void>} */
export const shows = (page, text) => page.locator('main').getByText(text).first().waitFor();

/** @type {(page: Page, title: string) => Promise<void>} */
export async function open(page, title) {
  await press(page.getByRole('navigation', { name: 'Pages' }), 'link', new RegExp(`^${title}`));
  await heading(page, title);
}

/** @type {(page: Page, reason: string) => Promise<void>} */
export async function giveReason(page, reason) {
  await type(page, 'Reason', reason);
  await page.keyboard.press('Enter');
}

/** @type {(page: Page, name: string) => Promise<void>} */
export async function closeDialog(page, name) {
  await press(page.getByRole('dialog'), 'button', name);
  await page.locator('dialog').waitFor({ state: 'detached' });
}

/**
 * Reads the secret in the open dialog, closes that, and checks that the page has forgotten it.
 * @param {Page} page
 */
export async function takeSecret(page) {
  const secret = await page.locator('.secret code').innerText();
  await closeDialog(page, 'Done');
  const remembered = await page.evaluate(() => document.body.textContent + JSON.stringify([sessionStorage, localStorage]));
  assert.ok(!remembered.includes(secret));
  return secret;
}

/** @type {(page: Page, name: string) => Locator} */
export const region = (page, name) => page.getByRole('region', { name, exact: true });

/** @type {(within: Page | Locator, name: string | RegExp) => Promise<void>} */
export const click = (within, name) => within.getByRole('button', { name, exact: true }).click();

/**
 * Opens a form with a button, fills in its fields by their labels, and sends it.
 * @param {Page} page
 * @param {string | RegExp} name
 * @param {Record<string, string>} values
 */
export async function submit(page, name, values) {
  await click(page, name);
  const form = page.locator('dialog form');
  for (const [label, value] of Object.entries(values)) {
    const field = form.getByLabel(label, { exact: true });
    if (await field.evaluate((element) => element instanceof HTMLSelectElement)) await field.selectOption({ label: value });
    else await field.fill(value);
  }
  await inspect(page, `form-${String(name).match(/\w+/g)?.slice(0, 2).join('-')}`);
  await form.getByRole('button').last().click();
  await page.locator('dialog form:not(:has([role=alert]))').waitFor({ state: 'detached' });
  assert.deepEqual(await form.getByRole('alert').allInnerTexts(), []);
}

/** @type {(page: Page, name: string | RegExp) => Promise<string>} */
export async function download(page, name) {
  const [file] = await Promise.all([page.waitForEvent('download'), page.getByRole('button', { name }).first().click()]);
  assert.match(file.suggestedFilename(), /^statement.*\.csv$/);
  return readFile(await file.path(), 'utf8');
}

/**
 * Checks that nothing is cut off at the side, and that no name has become markup.
 * @param {Page} page
 * @param {string} name
 */
export async function inspect(page, name) {
  const directory = process.env.TOLLGATE_SCREENSHOTS;
  const fullPage = await page.locator('dialog').count() === 0;
  if (directory) await page.screenshot({ path: `${directory}/${page.viewportSize()?.width}-${name}.png`, fullPage });
  const cut = await page.locator('html, nav, dialog, .card, .table').evaluateAll((elements) =>
    elements.filter((element) => element.scrollWidth > element.clientWidth).map((element) => element.textContent));
  assert.deepEqual(cut, [], name);
  assert.equal(await page.locator('#injected, img[src=x]').count(), 0, name);
}

/**
 * Signs up a customer, and uses up its quota.
 * @param {string} id
 * @param {string} name
 */
export async function refusedCustomer(id, name) {
  const customer = { id, name, metadata: { email: `ops@${id}.example` } };
  const { key, credential } = await admin('POST', '/signups', { customer, license: { plan: 'tiny' }, key: { name: MARKUP } });
  await edgeSays(credential, 'quota_exceeded');
  await until('the usage', async () => (await admin('GET', `/licenses/${id}/entitlements`)).limits[0].used === 5);
  return { key: key.id, credential };
}

/**
 * Runs a script, and prints its pages if it fails.
 * @param {(browser: Browser) => Promise<void>} script
 */
export async function run(script) {
  const browser = await launch();
  try {
    await script(browser);
  } catch (error) {
    for (const page of browser.contexts().flatMap((context) => context.pages())) {
      console.error(`--- ${page.url()}\n${await page.locator('body').innerText()}`);
    }
    console.error(faults);
    throw error;
  } finally {
    await browser.close();
  }
  assert.deepEqual(faults, []);
}
