export { Admin, AdminError, ApprovalPending } from './admin.js';
export type * from './admin-messages.js';
export { callerOf } from './admission.js';
export type { Caller, HttpRequest, MiddlewareOptions } from './admission.js';
export { Client, EdgeError, EdgeUnreachable } from './client.js';
export type { ClientOptions } from './client.js';
export { withTollgate } from './fetch.js';
export type { FetchOptions } from './fetch.js';
export type * from './messages.js';
