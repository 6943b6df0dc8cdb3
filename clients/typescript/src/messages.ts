// The JSON bodies of the edge's HTTP API. docs/reference/http-api.md explains every field.

/** Units by meter. */
export type Costs = Record<string, number>;

/** The environment of a key. A test key is never billed. Edges before 0.3.0 do not tell it. */
export type Environment = 'live' | 'test';

/** Describes a request to your API. */
export interface RequestFields {
  credential?: string;
  license?: string;
  method?: string;
  path?: string;
  url?: string;
  headers?: Record<string, string>;
  cost?: number;
  costs?: Costs;
  scopes?: string[];
  feature?: string;
  user?: string;
  attributes?: Record<string, string>;
  client_ip?: string;
  explain?: boolean;
}

/** The body of a check. */
export interface CheckFields extends RequestFields {
  peek?: boolean;
}

/** The body of a report. */
export interface ReportFields extends RequestFields {
  /** When the work was admitted. A string must be in RFC 3339. */
  time?: Date | string;
}

/** The body of a reservation. Its costs are the most that the request can use. */
export interface ReserveFields extends RequestFields {
  ttl_ms?: number;
  partial?: boolean;
  on_expiry?: 'charge' | 'refund';
}

/** One limit of the caller's plan. */
export interface Limit {
  name: string;
  kind: string;
  limit: number;
  remaining: number;
  reset_ms: number | null;
}

/** The answer to a check or a report. A refusal is a decision too, so read `allowed`. */
export interface Decision {
  allowed: boolean;
  verdict: string;
  reason: string;
  refused_by?: string;
  overage?: string;
  customer: string | null;
  license: string | null;
  plan: string | null;
  environment?: Environment | null;
  route: string | null;
  detail: string | null;
  limits: (Limit & { applies: boolean })[];
  retry_after_ms: number | null;
  revision: string;
  stale_ms: number | null;
  explain?: string[];
  /** For a report that is in the ledger: true if an earlier call has counted it. */
  repeated?: boolean;
}

/** The answer to a reservation. Both fields are null after a refusal and for a public route. */
export interface Reserved extends Decision {
  reserved: Costs | null;
  reservation: string | null;
  /** This is `success` if a request that fails is to be released. */
  charge_on?: string;
  /** True if the response is to be kept out of shared caches. */
  private?: boolean;
}

/** The answer to an extension, with the units that are held now. */
export interface Extended {
  allowed: boolean;
  reason: string;
  refused_by?: string;
  reserved: Costs;
  environment?: Environment;
}

/** The units that were charged on the meter `requests`, and on each meter. */
export interface Settled {
  settled: number;
  costs?: Costs;
  environment?: Environment | null;
}

/** What a key may do, and what remains of its limits. */
export interface Entitlements {
  customer: string;
  license: string;
  plan: string;
  key: string | null;
  environment?: Environment;
  status: string;
  expires: string | null;
  expiry_reason: string | null;
  scopes: string[];
  features: Record<string, unknown>;
  seats: { limit: number; in_use: number; idle_ms: number } | null;
  limits: (Limit & { meter: string; routes: string[]; overage: string; overage_cap: number | null; shadow: boolean })[];
}

/** A call of the plain rate limiter. A matching rule of the namespace wins over `limit` and `period`. */
export interface LimitFields {
  namespace: string;
  identifier: string;
  limit?: number;
  period?: string;
  burst?: number;
  cost?: number;
  peek?: boolean;
  /** How long the call may wait for its turn. */
  wait_ms?: number;
}

/** The answer of the plain rate limiter. `limit` and `remaining` are null under an unlimited rule. */
export interface LimitResult {
  allowed: boolean;
  reason?: string;
  limit: number | null;
  remaining: number | null;
  retry_after_ms: number | null;
  reset_ms: number;
}

/** The answer to a batch. It is allowed if all of its calls are. */
export interface LimitResults {
  allowed: boolean;
  results: LimitResult[];
}
