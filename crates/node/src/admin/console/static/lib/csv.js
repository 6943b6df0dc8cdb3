// Saves statements as CSV, with the rows and columns of `tollgate statement list`.

/** @import { Statement } from './types.js' */

const COLUMNS = [
  'customer', 'license', 'period', 'statement_status', 'kind', 'from', 'to', 'plan', 'plan_version', 'status', 'seats',
  'meter', 'units', 'included', 'credits', 'grace', 'overage', 'adjusts', 'reason',
  'customer_name', 'customer_external_id', 'license_external_id', 'seats_bought',
];
const UNUSED = { kind: 'usage', units: 0, included: 0, credits: 0, grace: 0, overage: 0 };

/** @param {string} key */
const metadataColumn = (key) => `metadata_${key}`;

/** @param {unknown} value */
function cell(value) {
  // The apostrophe keeps a spreadsheet from running the text as a formula.
  const text = typeof value === 'string' ? value.replace(/^[=+\-@\t\r]/, "'$&") : String(value ?? '');
  return /[",\r\n]/.test(text) ? `"${text.replaceAll('"', '""')}"` : text;
}

/**
 * One row for each meter of each segment, and one for each adjustment. A segment without usage has a
 * row too, because its plan may have a fee.
 * @param {Statement} statement
 * @returns {Record<string, unknown>[]}
 */
function rowsOf(statement) {
  const { customer, license, period, status, plan, meters, segments, adjustments } = statement;
  const { customer_name, customer_external_id, license_external_id } = statement;
  const heading = { customer, license, period, statement_status: status, customer_name, customer_external_id, license_external_id };
  const metadata = Object.fromEntries(Object.entries(statement.metadata ?? {}).map(([key, value]) => [metadataColumn(key), value]));
  const [from, to] = [statement.start_ms, statement.end_ms].map((ms) => new Date(ms).toISOString().replace('.000', ''));
  const usage = (segments.length > 0 ? segments : [{ from, to, plan, meters }])
    .flatMap((span) => (span.meters.length > 0 ? span.meters : [{}]).map((amounts) => ({ ...amounts, ...span })));
  return [...usage, ...adjustments.map((line) => ({ ...line, adjusts: line.period }))]
    .map((row) => ({ ...UNUSED, ...row, ...heading, ...metadata }));
}

/**
 * @param {string} file The name to propose, without its ending.
 * @param {Statement[]} statements
 * @param {string[]} [keys] The keys of the metadata that the statements were read with.
 */
export function saveStatements(file, statements, keys = []) {
  const columns = [...COLUMNS, ...keys.map(metadataColumn)];
  const rows = statements.flatMap(rowsOf).map((row) => columns.map((column) => row[column]));
  const lines = [columns, ...rows].map((values) => `${values.map(cell).join(',')}\n`);
  const link = document.createElement('a');
  link.href = URL.createObjectURL(new Blob(lines, { type: 'text/csv;charset=utf-8' }));
  link.download = `${file}.csv`;
  link.click();
  URL.revokeObjectURL(link.href);
}
