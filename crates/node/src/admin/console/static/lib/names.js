// Finds the names of the customers in a list.

import { get } from './api.js';

/** @import { Customer } from './types.js' */

/**
 * The names by id. A customer without a name has `null`.
 * @param {Customer[]} customers
 */
export const namesOf = (customers) => new Map(customers.map(({ id, name }) => [id, name]));

/** @param {{ customer?: string | null }[]} rows One page of a list. */
export async function readNames(rows) {
  const ids = [...new Set(rows.map((row) => row.customer).filter(Boolean))].join(',');
  return namesOf(ids ? (await get('/customers', { ids })).customers : []);
}
