// Visits the portal as a customer. steps.js says how to run it.

import assert from 'node:assert/strict';
import { newPage } from './browser.js';
import {
  MARKUP, SCREENS, admin, click, consoleUrl, download, edgeSays, greeting, heading, inspect, refusedCustomer, region, run, shows, submit, takeSecret,
} from './steps.js';

/** @import { Page } from 'playwright-core' */

const RETURN_URL = 'https://app.example.com/account';

/** @type {(page: Page, id: string) => Promise<void>} */
async function visits(page, id) {
  const name = 'Initech <b id=injected>';
  const { key, credential } = await refusedCustomer(id, name);
  const { url } = await admin('POST', '/portal-sessions', { customer: id, return_url: RETURN_URL });
  await page.goto(url);
  await heading(page, name);
  assert.equal(page.url(), url.split('#')[0]);
  await page.reload();
  await heading(page, name);

  assert.equal(await page.title(), 'Orders <API>');
  await page.locator('.brand img').evaluate((image) => /** @type {HTMLImageElement} */ (image).decode());
  assert.equal(await page.getByRole('banner').evaluate((element) => getComputedStyle(element).borderTopColor), 'rgb(15, 118, 110)');
  assert.equal(await page.getByRole('link', { name: 'Back to your account' }).getAttribute('href'), RETURN_URL);
  for (const text of ['5 of 5 requests', '100 / second']) await region(page, 'Usage').getByText(text).waitFor();
  await region(page, 'Recent refusals').getByText('Quota exceeded').waitFor();
  await region(page, 'Keys').getByText(MARKUP).waitFor();
  assert.match(await download(page, /^Download statement/), new RegExp(`\n${id},${id},.*,requests,5,`));
  await inspect(page, 'portal');
  await click(page, `View the usage of key ${key}`);
  await page.getByRole('dialog').getByText('5 of 10,000 requests').waitFor();
  await click(page, 'Done');

  await admin('POST', '/credits', { license: id, meter: 'requests', units: 5000 });
  await submit(page, 'Create key', { Name: 'Staging' });
  await edgeSays(await takeSecret(page), 'ok');
  await shows(page, '5,000 from credits');
  await assert.rejects(submit(page, 'Create key', { Name: 'One too many' }), /2 keys/);
  await inspect(page, 'portal-full');
  await click(page, 'Cancel');
  await submit(page, `Rotate key ${key}`, { 'The old secret stops working': 'At once' });
  const rotated = await takeSecret(page);
  await edgeSays(credential, 'credential_revoked');
  await edgeSays(rotated, 'ok');
  await submit(page, `Revoke key ${key}`, {});
  await edgeSays(rotated, 'credential_revoked');

  await click(page, 'Sign out');
  await heading(page, 'You have signed out');
  await page.goto(url);
  await heading(page, 'This link has expired or was already used');
  await inspect(page, 'portal-used');

  await page.goto((await admin('POST', '/portal-sessions', { customer: id, allow: ['statements'] })).url);
  await heading(page, name);
  assert.deepEqual(await page.getByRole('heading', { level: 2 }).allInnerTexts(), ['Statements']);
}

/** @param {Page} page */
async function followsTheLinksOfDevAndTheConsole(page) {
  await page.goto(greeting.portal);
  await region(page, 'Usage').waitFor();
  await page.goto(greeting.console);
  await heading(page, 'Overview');
  await page.goto(`${consoleUrl}#/customers/initech-phone`);
  await submit(page, 'Create portal link', { Reason: 'they asked for one' });
  await page.goto(await takeSecret(page));
  await shows(page, 'Plan tiny');
}

await run(async (browser) => {
  for (const [screen, viewport] of Object.entries(SCREENS)) await visits(await newPage(browser, { viewport }), `initech-${screen}`);
  await followsTheLinksOfDevAndTheConsole(await newPage(browser));
});
