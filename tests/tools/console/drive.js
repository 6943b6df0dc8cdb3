// Drives every page of the console, using only the keyboard. steps.js says how to run it.

import assert from 'node:assert/strict';
import { hasFocus, newPage, press, tabTo, type } from './browser.js';
import { MARKUP, admin, closeDialog, consoleUrl, edgeSays, giveReason, greeting, heading, open, run, shows, takeSecret, tls } from './steps.js';

/** @import { Browser, Page } from 'playwright-core' */

/** @param {Page} page */
async function signsInByLink(page) {
  const policy = (await page.goto(greeting.console))?.headers()['content-security-policy'] ?? '';
  assert.match(policy, /^default-src 'none'; script-src 'self'; style-src 'self';/);
  await heading(page, 'Overview');
  assert.equal(page.url(), consoleUrl);
  await page.reload();
  await heading(page, 'Overview');
}

/** @param {Page} page */
async function managesAKey(page) {
  await open(page, 'Keys');
  await press(page, 'button', 'Create key');
  await type(page, 'License', 'no-such-license');
  await type(page, 'Name', MARKUP);
  await page.keyboard.press('Enter');
  assert.ok(await hasFocus(page.getByLabel('Reason')), 'a reason is required');

  // The list behind the dialog refreshes, and the dialog keeps its text and its focus.
  await page.keyboard.type('first half');
  await admin('POST', '/keys', { license: 'acme-main', name: 'Made meanwhile' });
  await shows(page, 'Made meanwhile');
  await page.keyboard.type(', second half');
  assert.equal(await page.getByLabel('Reason').inputValue(), 'first half, second half');

  await page.keyboard.press('Enter');
  await page.getByRole('dialog').getByRole('alert').getByText('no-such-license').waitFor();
  await type(page, 'License', 'acme-main');
  await giveReason(page, MARKUP);
  const first = await takeSecret(page);
  await edgeSays(first, 'ok');
  await shows(page, MARKUP);

  const id = first.slice('tg_live_'.length).slice(0, 12);
  const rotate = page.getByRole('button', { name: `Rotate key ${id}` });
  await tabTo(rotate);
  await admin('POST', '/keys', { license: 'acme-main', name: 'Made later' });
  await shows(page, 'Made later');
  assert.ok(await hasFocus(rotate), 'a refresh keeps the focus');
  await page.keyboard.press('Enter');
  await type(page, 'The old secret stops working', 'At');
  await giveReason(page, 'it has leaked');
  const second = await takeSecret(page);
  await edgeSays(first, 'credential_revoked');
  await edgeSays(second, 'ok');

  await press(page, 'button', `Revoke key ${id}`);
  await giveReason(page, 'no longer needed');
  await page.getByRole('row').filter({ hasText: id }).getByText('Revoked').waitFor();
  await edgeSays(second, 'credential_revoked');
}

/** @param {Page} page */
async function findsCustomers(page) {
  const customer = Array.from({ length: 30 }, (_, index) => ({ id: `filler-${index + 10}` }));
  await admin('POST', '/apply', { file: { customer } });
  await open(page, 'Customers');
  await press(page, 'button', 'New customer');
  await type(page, 'Id', 'zeta');
  await type(page, 'Name', MARKUP);
  await type(page, 'Plan', 'unlimited');
  await giveReason(page, 'a new contract');
  await edgeSays(await takeSecret(page), 'ok');

  await press(page, 'button', 'Next');
  await shows(page, 'filler-39');
  await press(page, 'button', 'Previous');
  await shows(page, 'filler-10');
  await page.keyboard.press('/');
  await page.keyboard.type('ONERROR');
  await page.getByText('filler-10').waitFor({ state: 'detached' });
  await press(page.getByRole('region', { name: 'Customers' }), 'link', MARKUP);
  await heading(page, MARKUP);
  await press(page.getByRole('region', { name: 'Licenses' }), 'link', 'zeta');
  await shows(page, 'License zeta');
  await page.getByRole('img', { name: 'Daily usage of requests' }).locator('canvas').waitFor();
}

/** @param {Page} page */
async function showsEveryPage(page) {
  await page.goto(`${consoleUrl}#/licenses/acme-main`);
  await page.getByRole('img', { name: /^[1-9]\d* of 1,000 requests used$/ }).locator('canvas').waitFor();
  await shows(page, 'Projected from the recent pace');
  await tabTo(page.getByRole('button', { name: /^View statement/ }).first());
  await page.keyboard.press('Enter');
  await page.getByRole('dialog').getByRole('cell', { name: 'requests' }).first().waitFor();
  await page.getByRole('dialog').getByRole('cell', { name: / v1, active/ }).first().waitFor();
  await closeDialog(page, 'Done');

  await open(page, 'Billing');
  await shows(page, 'acme-main');
  await open(page, 'Plans');
  await shows(page, '50,000');
  await open(page, 'Routes');
  await shows(page, '/v1/orders');
  await open(page, 'Cluster');
  await page.getByRole('region', { name: 'Edges' }).getByText('Connected', { exact: true }).waitFor();

  await open(page, 'Audit log');
  await press(page, 'button', 'Older');
  const entry = page.getByRole('row').filter({ hasText: MARKUP });
  await press(entry, 'button', /^Details of entry/);
  await page.getByRole('dialog').getByText(MARKUP, { exact: true }).waitFor();
  assert.equal(await page.locator('#injected, img[src=x]').count(), 0);
  await closeDialog(page, 'Close');

  await open(page, 'Overview');
  await page.getByRole('region', { name: 'Refusals' }).getByText('Credential revoked').waitFor();
  await page.getByRole('region', { name: 'Traffic' }).locator('canvas').waitFor();
  const background = () => page.evaluate(() => getComputedStyle(document.body).backgroundColor);
  const light = await background();
  await press(page, 'button', 'Switch between light and dark');
  assert.notEqual(await background(), light);
}

/** @param {Page} page */
async function addsUpEveryPageOfStatements(page) {
  const license = Array.from({ length: 30 }, (_, index) => ({ id: `filler-${index + 10}`, customer: `filler-${index + 10}`, plan: 'unlimited' }));
  await admin('POST', '/apply', { file: { license } });
  await open(page, 'Billing');
  await shows(page, '0 closed, 32 in draft');
}

/**
 * @param {Browser} browser
 * @param {Page} author
 */
async function needsASecondPerson(browser, author) {
  await admin('PUT', '/approval-policy', { kinds: ['licenses', 'keys'] });
  await author.goto(`${consoleUrl}#/licenses/acme-main`);
  await press(author, 'button', 'Change license');
  await type(author, 'Plan', 'growth');
  await giveReason(author, MARKUP);
  await author.getByRole('dialog', { name: 'Waiting for approval' }).waitFor();
  await closeDialog(author, 'Done');
  assert.equal((await admin('GET', '/licenses/acme-main')).plan, 'starter');
  await open(author, 'Approvals');
  await press(author, 'button', /^Review request/);
  await author.getByText('another person must approve it').waitFor();
  assert.equal(await author.getByRole('button', { name: 'Approve' }).count(), 0);
  await closeDialog(author, 'Close');

  // The second person signs in with a client certificate.
  const origin = `https://${greeting.admin}`;
  const clientCertificates = [{ origin, certPath: `${tls}/admin-bea.pem`, keyPath: `${tls}/admin-bea.key` }];
  const approver = await newPage(browser, { clientCertificates, ignoreHTTPSErrors: true });
  await approver.goto(`${origin}/console`);
  await heading(approver, 'Overview');
  await press(approver, 'button', 'Sign out');
  await press(approver, 'button', /certificate$/);
  await heading(approver, 'Overview');
  await open(approver, 'Approvals');
  await shows(approver, MARKUP);
  await press(approver, 'button', /^Review request/);
  await approver.getByRole('dialog').getByRole('row', { name: 'plan "starter" "growth"' }).waitFor();
  await press(approver, 'button', 'Approve');
  await giveReason(approver, 'as agreed');
  await shows(approver, 'Nothing is waiting');
  await approver.context().close();

  await author.goto(`${consoleUrl}#/licenses/acme-main`);
  await shows(author, 'Plan growth');
  await press(author, 'button', 'Create key');
  await giveReason(author, 'this one stays pending');
  await author.getByRole('dialog', { name: 'Waiting for approval' }).waitFor();
  await edgeSays(await takeSecret(author), 'credential_invalid');
}

/** @param {Browser} browser */
async function aViewerOnlyReads(browser) {
  const token = await admin('POST', '/tokens', { name: 'auditor', role: 'viewer', lifetime_ms: 3_600_000 });
  const page = await newPage(browser);
  await page.goto(`${consoleUrl}#/licenses/acme-main`);
  await type(page, 'Admin token', 'tgadmin_wrong\n');
  await page.getByRole('alert').waitFor();
  await page.keyboard.press('Control+A');
  await page.keyboard.type(`${token.credential}\n`);
  const changing = page.getByRole('button', { name: /^(Add|Assign|Schedule|Create|Rotate|Revoke|Change|New customer|Approve|Reject|Withdraw|Correct|Close statement)/ });
  await shows(page, 'Made later');
  assert.equal(await changing.count(), 0);
  for (const title of ['Keys', 'Customers', 'Billing', 'Approvals']) {
    await open(page, title);
    assert.equal(await changing.count(), 0, title);
  }
  await press(page, 'button', /^Review request/);
  await page.getByRole('dialog').getByText('this one stays pending').waitFor();
  assert.equal(await changing.count(), 0);
  await closeDialog(page, 'Close');

  await admin('POST', `/tokens/${token.id}/revoke`, {});
  await shows(page, 'Your session has ended');
}

await run(async (browser) => {
  const page = await newPage(browser);
  for (const step of [signsInByLink, managesAKey, findsCustomers, showsEveryPage, addsUpEveryPageOfStatements]) await step(page);
  await needsASecondPerson(browser, page);
  await aViewerOnlyReads(browser);
});
