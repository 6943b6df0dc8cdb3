// Does the everyday tasks of support and finance in the console. steps.js says how to run it.

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { newPage } from './browser.js';
import {
  MARKUP, SCREENS, admin, click, consoleUrl, download, edgeSays, heading, inspect, refusedCustomer, region, run, shows, submit, takeSecret, until,
} from './steps.js';

/** @import { Page } from 'playwright-core' */
/** @typedef {{ id: string, name: string, key: string, credential: string }} Caller */

const WHY = { Reason: 'ticket 1234' };

/** @type {(page: Page, title: string) => Promise<void>} */
async function visit(page, title) {
  await page.getByRole('navigation', { name: 'Pages' }).getByRole('link', { name: title }).click();
  await heading(page, title);
}

/** @type {(page: Page, caller: Caller) => Promise<void>} */
async function findsTheCustomer(page, { id, name, key, credential }) {
  for (const title of ['Most usage', 'About to run out']) await region(page, title).getByRole('link', { name }).waitFor();
  await inspect(page, 'overview');
  /** @type {string[]} */
  const addresses = [];
  page.on('request', (request) => addresses.push(request.url(), page.url()));
  const search = page.getByRole('search').getByRole('searchbox');
  for (const text of [name.toUpperCase(), `ops@${id}`, key, credential]) {
    await search.fill('nobody');
    await shows(page, 'Nothing matches');
    await search.fill(text);
    await region(page, 'Customers').getByRole('link', { name }).waitFor();
  }
  await inspect(page, 'search');
  await region(page, 'Keys').getByRole('link', { name: id, exact: true }).click();
  await heading(page, name);
  assert.equal(await search.inputValue(), '');
  assert.deepEqual(addresses.filter((address) => address.includes(credential.slice(-20))), []);
}

/** @type {(page: Page, caller: Caller) => Promise<void>} */
async function seesWhyItWasRefused(page, { key }) {
  const refusal = await region(page, 'Recent refusals').getByRole('row').filter({ hasText: 'Quota exceeded' }).innerText();
  for (const part of ['calls', 'orders', key, MARKUP, '192.0.2.7']) assert.ok(refusal.includes(part), `${part} in ${refusal}`);
}

/** @type {(page: Page, caller: Caller) => Promise<void>} */
async function raisesItsLimits(page, { id, credential }) {
  await submit(page, 'Change the limit speed', { Allowance: '9000', Per: 'Minute', Until: '2099-01-01T00:00', ...WHY });
  await submit(page, 'Change the limit calls', { Allowance: '8', ...WHY });
  assert.deepEqual((await admin('GET', `/licenses/${id}`)).terms.overrides, {
    calls: { amount: { quota: 8 } },
    speed: { amount: { rate: { rate: 540_000, burst: 200 } }, until: Date.parse('2099-01-01T00:00+09:00') },
  });
  await edgeSays(credential, 'ok');
  await edgeSays(credential, 'quota_exceeded');
}

/** @type {(page: Page, caller: Caller) => Promise<void>} */
async function addsCredits(page, { id, credential }) {
  await page.goto(`${consoleUrl}#/licenses/${id}`);
  await submit(page, 'Add credits', { Units: '5000', Expires: 'In 90 days', Order: `cs_live_${'a1'.repeat(29)}`, ...WHY });
  await region(page, 'Credits').getByText('cs_live_a1').waitFor();
  await region(page, 'Credits').getByText('5,000 requests').waitFor();
  await edgeSays(credential, 'ok');
  await shows(page, 'with 5,000 from credits');
}

/** @type {(page: Page, caller: Caller) => Promise<void>} */
async function rotatesItsKey(page, { key, credential }) {
  await submit(page, `Rotate key ${key}`, { 'The old secret stops working': 'At once', ...WHY });
  await edgeSays(await takeSecret(page), 'ok');
  await edgeSays(credential, 'credential_revoked');
}

/** @type {(page: Page, caller: Caller) => Promise<void>} */
async function downloadsStatements(page, { id, name }) {
  const [, row] = (await download(page, /^Download statement/)).split('\n');
  assert.match(row, new RegExp(`^${id},${id},[\\d-]+,draft,usage,.*,tiny,1,active,0,requests,[1-9]`));
  const quoted = `,"'${name.replaceAll('"', '""')}"`;
  assert.ok(row.endsWith(`${quoted},${id},${id},0`), row);

  const period = row.split(',')[2];
  await visit(page, 'Billing');
  await page.getByLabel('Period').selectOption(period);
  await shows(page, name);
  await submit(page, `Correct statement ${period} of ${id}`, { Units: '-1', Part: 'Included', Reason: '=a "gift", once' });
  const { adjustments } = await admin('GET', `/licenses/${id}/statements/${period}`);
  assert.deepEqual([adjustments.length, adjustments[0].included], [1, -1]);
  await page.getByLabel('Metadata columns').fill('email, absent');
  await inspect(page, 'billing');
  // Usage may still arrive between the two readings.
  await until('the file of the command line', async () => {
    const file = await download(page, 'Download CSV');
    assert.ok(file.includes(`${quoted},${id},${id},0,ops@${id}.example,\n`), file);
    const command = ['statement', 'list', '--period', period, '--include-empty', '--output', 'csv', '--metadata', 'email,absent'];
    return file === execFileSync(process.env.TOLLGATE_BIN ?? 'tollgate', command, { encoding: 'utf8' });
  });
  await click(page, `View statement ${period} of ${id}`);
  await page.getByRole('dialog').getByText(name).waitFor();
  await inspect(page, 'statement');
  await click(page, 'Done');
}

/** @type {(page: Page, caller: Caller) => Promise<void>} */
async function closesItsStatement(page, { id }) {
  const close = new RegExp(`^Close statement .* of ${id}$`);
  await submit(page, close, WHY);
  await page.getByRole('button', { name: close }).waitFor({ state: 'detached' });
  const { status, period } = await admin('GET', `/licenses/${id}/statements/current`);
  assert.equal(status, 'closed');
  await until('the totals', async () => {
    /** @type {{ statements: Record<string, { units: number }[]>[] }} */
    const { statements } = await admin('GET', `/statements?period=${period}`);
    const units = statements.flatMap(({ meters, adjustments }) => [...meters, ...adjustments]).reduce((sum, line) => sum + line.units, 0);
    return await region(page, 'Totals').getByRole('cell').last().innerText() === units.toLocaleString('en-US');
  });
}

/** @type {(page: Page, caller: Caller) => Promise<void>} */
async function changesSeatsAndSchedule(page, { id }) {
  await submit(page, 'Change seats', { Seats: '3', ...WHY });
  await submit(page, 'Assign seat', { User: 'ann', ...WHY });
  await shows(page, '1 of 3 taken');
  await submit(page, 'Schedule change', { Seats: '2', ...WHY });
  await shows(page, 'this license changes to 2 seats');
  await inspect(page, 'license');
  await submit(page, 'Schedule change', { Plan: 'tiny', Time: '2099-01-01T00:00', ...WHY });
  await shows(page, 'On Jan 1, 2099, 00:00:00, this license changes to the plan tiny.');
  for (const name of ['Drop change', 'Release the seat of ann', 'Restore the limit speed']) await submit(page, name, WHY);
  await shows(page, '0 of 3 taken');
  const { scheduled, terms } = await admin('GET', `/licenses/${id}`);
  assert.deepEqual([scheduled, Object.keys(terms.overrides)], [undefined, ['calls']]);
}

/** @type {(page: Page, caller: Caller) => Promise<void>} */
async function sortsAndFilters(page, { key, name }) {
  await visit(page, 'Customers');
  await page.getByLabel('Sort').selectOption('usage');
  await page.locator('tbody tr').first().getByText('=Globex').waitFor();
  await inspect(page, 'customers');
  await page.getByLabel('Filter by plan').selectOption('starter');
  await shows(page, '1 in total');
  await visit(page, 'Keys');
  await shows(page, name);
  await inspect(page, 'keys');
  await visit(page, 'Audit log');
  await page.getByLabel('Filter the entries').fill(`rotate key/${key}`);
  await until('one entry', async () => await page.locator('tbody tr').count() === 1);
  await inspect(page, 'audit');
  for (const title of ['Plans', 'Routes', 'Approvals', 'Cluster']) {
    await visit(page, title);
    await inspect(page, title.toLowerCase());
  }
}

await run(async (browser) => {
  for (const [screen, viewport] of Object.entries(SCREENS)) {
    const [id, name] = [`globex-${screen}`, `=Globex, "${screen}" <b id=injected>`];
    const caller = { id, name, ...await refusedCustomer(id, name) };
    const [support, finance] = await Promise.all(['support', 'billing'].map(async (role) => {
      const { credential } = await admin('POST', '/tokens', { name: `${role}-${screen}`, role, lifetime_ms: 3_600_000 });
      const page = await newPage(browser, { viewport, timezoneId: 'Asia/Tokyo' });
      await page.goto(`${consoleUrl}#token=${credential}`);
      await heading(page, 'Overview');
      return page;
    }));
    for (const task of [findsTheCustomer, seesWhyItWasRefused, raisesItsLimits]) await task(support, caller);
    await addsCredits(finance, caller);
    await rotatesItsKey(support, caller);
    assert.equal(await support.getByRole('button', { name: 'Add credits' }).count(), 0);
    assert.equal(await finance.getByRole('button', { name: /^(Change|Rotate)/ }).count(), 0);
    await submit(finance, /^Void credit/, WHY);
    await region(finance, 'Credits').getByText('Voided').waitFor();
    assert.equal(await support.getByRole('button', { name: /^(Correct|Close) statement/ }).count(), 0);
    await downloadsStatements(finance, caller);
    for (const task of [changesSeatsAndSchedule, sortsAndFilters]) await task(support, caller);
    await closesItsStatement(finance, caller);
    for (const page of [support, finance]) await page.context().close();
  }
});
