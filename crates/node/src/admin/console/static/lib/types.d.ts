// The parts of the admin API's responses that the console reads. `crates/api` defines them in full.

import type { Content } from './dom.js';

/** Opens a page. The result is called at every refresh, and reads and describes the page's content. */
export type Page = (refresh: () => void, id: string) => () => Promise<Content>;

export interface Me { role: string; person: string; holder?: string | null; method: string; principal: string }

export interface StatedCalendar { time_zone: { name: string } | null; billing_day: number | null }

export interface Customer { id: string; name: string | null; metadata: Record<string, string>; calendar: StatedCalendar }

export interface License {
  id: string;
  customer: string;
  plan: string;
  version: number | null;
  status: string;
  calendar: StatedCalendar;
  terms: { expires?: number; billing_anchor?: number; seats?: number; overrides?: Record<string, { amount: Amount; until?: number }> };
  scheduled?: { at: number; plan: string | null; seats: number | null; unset_seats: boolean };
  warnings?: string[];
}

export interface Rate { rate: number; burst: number }
export interface Amount { quota?: number; rate?: Rate; permits?: number }
export interface Quota { units: number; window: string; overage: string }

export interface Limit {
  name: string;
  meter: string;
  per: string;
  allowance: { quota?: Quota; rate?: Rate; permits?: number };
}

export interface Plan {
  id: string;
  version: number;
  limits: Limit[];
  terms: {
    scopes?: string[];
    features?: Record<string, boolean | number | string>;
    seats?: { count: number };
    limits?: Record<string, { routes?: string[]; attribute?: string; overage_cap?: number; shadow?: boolean }>;
  };
}

export interface Route {
  id: string;
  match: string;
  public?: boolean;
  scopes?: string[];
  feature?: string;
  cost?: Record<string, number>;
  reserve?: Record<string, number>;
  measure?: Record<string, string>;
  charge_on?: string;
}

export interface Key {
  id: string;
  kind: string;
  name: string | null;
  license: string;
  customer?: string | null;
  environment: string;
  revoked?: boolean;
  suspended: boolean;
  removed?: boolean;
  last_used_ms: number | null;
  terms: { scopes?: string[]; expires?: number };
}

export interface EntitledLimit {
  name: string;
  kind: string;
  meter: string;
  per: string;
  limit: number;
  rate_per_hour: number | null;
  used: number | null;
  remaining: number | null;
  reset_ms: number | null;
  routes: string[];
  overage: string;
  overage_cap: number | null;
  shadow: boolean;
}

export interface Entitlements { refused: string | null; seats: { limit: number; in_use: number } | null; limits: EntitledLimit[] }

export interface Refusal {
  time_ms: number;
  first_ms: number;
  count: number;
  key: string;
  route: string | null;
  reason: string;
  limit: string | null;
  address: string | null;
}

export interface Summary { customer: string; name: string | null; license: License | null; units: number; quota: EntitledLimit | null }

export interface Credit {
  id: number;
  order?: string;
  meter: string;
  units: number;
  spent: number;
  voided: number;
  added_at_ms: number;
  expires_at_ms: number | null;
  expired: boolean;
}

export interface Seat { user: string; environment: string; assigned: boolean; since_ms: number; in_use: number }

/** The customer of a portal session. */
export interface Visitor {
  customer: string;
  name: string | null;
  allow: string[];
  return_url: string | null;
  max_keys: number;
  makes_secrets: boolean;
  licenses: Pick<License, 'id' | 'plan' | 'status' | 'terms'>[];
}

export interface Account {
  account: string;
  end_ms: number | null;
  limit: number | null;
  settled: number;
  included: number;
  credits: number;
  overage: number;
  remaining: number;
}

export interface UsageSeries { meters: { meter: string; points: { time_ms: number; units: number }[] }[] }

export interface UsageParts { meter: string; units: number; included: number; credits: number; grace: number; overage: number }

export interface Statement {
  customer: string;
  license: string;
  customer_name: string | null;
  customer_external_id: string;
  license_external_id: string;
  metadata?: Record<string, string | null>;
  period: string;
  start_ms: number;
  end_ms: number;
  time_zone: string;
  plan: string;
  status: string;
  meters: UsageParts[];
  segments: {
    from_ms: number; to_ms: number; plan: string; plan_version: number; status: string; seats: number; seats_bought?: number; meters: UsageParts[];
  }[];
  adjustments: (UsageParts & { period: string; reason: string; plan?: string; plan_version?: number })[];
  incomplete_before_ms: number | null;
  closes_at_ms: number | null;
  closed: { time_ms: number; by: string; hash: string; audit_entry: number } | null;
}

export interface LedgerEvent {
  number: number;
  type: string;
  time_ms: number;
  customer?: string;
  license?: string | null;
  limit?: string;
  percent?: number;
  quota?: number;
  used?: number;
  key?: string;
  networks?: number;
}

export interface AuditEntry {
  seq: number;
  time: number;
  principal: string;
  action: string;
  resource: string;
  reason: string;
  before: string | null;
  after: string | null;
  hash: string;
}

export interface Change {
  id: number;
  status: string;
  kinds: string[];
  approver_roles: string[];
  author: string;
  person: string;
  holder?: string | null;
  reason: string;
  created_ms: number;
  expires_ms: number;
  records: number;
  decided_by: string | null;
  decided_ms: number | null;
  decision_reason: string | null;
  diff?: { action: string; resource: string; before: unknown; after: unknown }[];
}

export interface TrafficStep { time_ms: number; allowed: number; refused: number; refused_by_reason: Record<string, number> }
export interface Traffic { step_ms: number; since_ms: number; steps: TrafficStep[] }

export interface Edge {
  name: string;
  session: number;
  connected: boolean;
  protocol: number | null;
  reports: number;
  last_report_ms: number | null;
}

export interface Status {
  cluster: string;
  cluster_version: number;
  supported_cluster_version: number;
  node: number;
  role: string;
  term: number;
  leader: number | null;
  voters: number[];
  drained: number[];
  members: { node: number; quic: string }[];
  slots: Record<number, number>;
  unowned: number;
  applied: number;
  last_index: number;
  ledger_time_ms: number;
  confirmed_age_ms: number | null;
  revision: string;
  digest: string;
  accounts: number;
  edges_connected: number;
  sessions: { open: number };
  alarms: Record<string, number>;
  disk: { free_bytes: number | null; total_bytes: number | null };
}

export interface StatedLimit { limit: number; period: string; burst?: number }

export interface NamespaceRule extends Partial<StatedLimit> {
  match?: string; descriptor?: string[]; name?: string; unlimited?: boolean; shadow?: boolean;
}

export interface Namespace { id: string; on_unavailable?: string; rule?: NamespaceRule[] }

export interface LimitCalls { name: string; reasons: Record<string, number> }

export interface RefusedIdentifier { identifier: string; limit: StatedLimit; can_reset: boolean; time_ms: number; count: number }

export interface IdentifierCount { limit: StatedLimit; can_reset: boolean; remaining: number }

export interface LimitTraffic { calls: LimitCalls[]; refused: RefusedIdentifier[]; edges: number; edges_answered: number }
