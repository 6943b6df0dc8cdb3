// The requests and answers of the admin calls. Answers have further fields, which the OpenAPI document lists.

/** What every change takes. Changes with the same `idempotencyKey` are made once. */
export interface Change {
  reason: string;
  idempotencyKey?: string;
}

export interface NewKey {
  name?: string;
  environment?: 'live' | 'test';
  metadata?: Record<string, string>;
  scopes?: string[];
  expires?: string;
  allow_ip?: string[];
}

export interface Signup {
  customer: { id: string; name?: string; metadata?: Record<string, string>; time_zone?: string; billing_day?: number };
  license: { plan: string; id?: string; plan_version?: number; status?: string; expires?: string; seats?: number; billing_anchor?: string };
  key?: NewKey;
}

export interface PlanChange {
  plan: string;
  on_switch?: 'keep' | 'prorate' | 'reset';
  /** A date, a time or `period-end`. Without it, the plan changes now. */
  at?: string;
  /** This and the following fields cannot be combined with `at`. */
  status?: string;
  /** Ends the running billing period now, and begins the next with whole quotas. */
  new_period?: boolean;
  /** A time such as `2027-01-20T14:37:00Z`. Periods then renew each month on that day and at that time. */
  billing_anchor?: string;
}

export interface License {
  id: string;
  customer: string;
  plan: string;
  status: string;
  scheduled?: { at: number; plan: string | null };
  warnings?: string[];
}

export interface Key {
  id: string;
  name: string | null;
  license: string;
  environment: string;
  revoked: boolean;
  suspended: boolean;
  last_used_ms: number | null;
}

export interface SignedUp {
  customer: { id: string; name: string | null; metadata: Record<string, string> };
  license: License;
  key: Key;
  /** It is null in the answer to a repeated call, because secrets are not stored. */
  credential: string | null;
}

export interface KeySecret {
  /** The public id. */
  key: string;
  /** It is null in the answer to a repeated call. */
  credential: string | null;
}

export interface NewCredit {
  meter: string;
  units: number;
  expires?: string;
  /** Your id of the purchase. A license gets one credit for each order. */
  order?: string;
}

export interface Credit {
  id: number;
  units: number;
  expires_at_ms: number | null;
  order?: string;
  /** True if the order had been credited before, so that nothing was added. */
  repeated?: boolean;
}

export interface EntitledLimit {
  name: string;
  kind: 'quota' | 'rate' | 'permits';
  meter: string;
  per: string;
  limit: number;
  used: number | null;
  remaining: number | null;
  reset_ms: number | null;
}

export interface LicenseEntitlements {
  customer: string;
  license: string;
  plan: string;
  status: string;
  /** Why all requests are refused, if they are. */
  refused: string | null;
  scopes: string[];
  features: Record<string, boolean | number | string>;
  limits: EntitledLimit[];
}

export interface PortalOptions {
  allow?: ('usage' | 'keys' | 'statements')[];
  return_url?: string;
}

export interface PortalLink {
  url: string;
  expires_ms: number;
}
