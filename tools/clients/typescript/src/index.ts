// A typed client for the HTTP API of Quorate.

export { Client } from "./client.js";
export { type Options, OutcomeUnknown, QuorateError, Refused, Unavailable } from "./transport.js";
export type * from "./types.js";
export { newId, type TemporalTime } from "./values.js";
