// Makes ids, and turns JavaScript's values into those of the API without rounding any.

import { randomBytes } from "node:crypto";
import { isDate } from "node:util/types";

let lastId = 0n;

/** Returns a unique id above all earlier ones of this thread. The ledger is fastest with rising ids. */
export function newId(): bigint {
  // As in a ULID, the milliseconds come before 80 random bits. Ids of the same millisecond count up.
  const floor = BigInt(Date.now()) << 80n;
  lastId = floor > lastId ? floor | BigInt(`0x${randomBytes(10).toString("hex")}`) : lastId + 1n;
  return lastId;
}

/** A value of Temporal that names a day or a moment. This type needs no declarations of Temporal, and fits its polyfills. */
export interface TemporalTime {
  readonly [Symbol.toStringTag]: "Temporal.Instant" | "Temporal.PlainDate" | "Temporal.ZonedDateTime";
}

/** Returns the name of an object's built-in kind, such as `Map`. It is `Object` for a record of any ordinary class. */
export function kindOf(value: unknown): string {
  return Object.prototype.toString.call(value).slice("[object ".length, -1);
}

function encodeBuiltIn(value: object, name: string): string {
  const kind = kindOf(value);
  if (isDate(value)) return value.toISOString();
  if (kind === "Temporal.Instant") return (value as Temporal.Instant).toString();
  if (kind === "Temporal.ZonedDateTime") return (value as Temporal.ZonedDateTime).toInstant().toString();
  if (kind === "Temporal.PlainDate") return (value as Temporal.PlainDate).toString({ calendarName: "never" });
  const fix = kind.startsWith("Temporal.")
    ? "an Instant, a ZonedDateTime or a PlainDate"
    : "a string, a list or a plain object";
  throw new TypeError(`${name} is a ${kind}, which the API does not take; give ${fix}`);
}

/** Returns a value that `JSON.stringify` can write. `name` is that of its field. */
export function encode(value: unknown, name: string): unknown {
  if (name === "metadata") {
    JSON.stringify({ metadata: value }, refuseLoss);
    return value;
  }
  if (typeof value === "bigint") return value.toString();
  if (typeof value === "number" && (!Number.isSafeInteger(value) || name.startsWith("amount"))) {
    throw new TypeError(`${name} is the number ${value}, which may have been rounded; give a bigint or a string`);
  }
  if (typeof value !== "object" || value === null) return value;
  if (Array.isArray(value)) return value.map((element) => encode(element, name));
  if (value.constructor !== Object && kindOf(value) !== "Object") return encodeBuiltIn(value, name);
  const record: Record<string, unknown> = { ...value };
  for (const field in record) record[field] = encode(record[field], field);
  return record;
}

/** Keeps `JSON.stringify` from writing `null` or `{}` for a value in metadata that JSON cannot hold. */
function refuseLoss(name: string, value: unknown): unknown {
  const isOpaque = typeof value === "object" && !["Object", "Array", "Null"].includes(kindOf(value));
  const isLost = typeof value === "number" ? !Number.isFinite(value) : typeof value === "bigint" || isOpaque;
  if (isLost) throw new TypeError(`${name} is ${String(value)}, which JSON cannot hold; give a string`);
  return value;
}
