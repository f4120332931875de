// Makes ids, and turns JavaScript's values into those of the API without rounding any.

import { randomBytes } from "node:crypto";
import { isDate, isMap, isSet } from "node:util/types";

let lastId = 0n;

/** Returns a unique id above all earlier ones of this thread. The ledger is fastest with rising ids. */
export function newId(): bigint {
  // As in a ULID, the milliseconds come before 80 random bits. Ids of the same millisecond count up.
  const floor = BigInt(Date.now()) << 80n;
  lastId = floor > lastId ? floor | BigInt(`0x${randomBytes(10).toString("hex")}`) : lastId + 1n;
  return lastId;
}

/** Returns a value that `JSON.stringify` can write. `name` is that of its field. */
export function encode(value: unknown, name: string): unknown {
  if (name === "metadata" || value === null) return value;
  if (typeof value === "number" && (name.startsWith("amount") || !Number.isSafeInteger(value))) {
    throw new TypeError(`${name} is the number ${value}, which may have been rounded; give a bigint or a string`);
  }
  if (typeof value === "bigint") return value.toString();
  if (isDate(value)) return value.toISOString();
  if (Array.isArray(value)) return value.map((element) => encode(element, name));
  if (typeof value !== "object") return value;
  return Object.fromEntries(Object.entries(value).map(([field, member]) => [field, encode(member, field)]));
}

/** Keeps `JSON.stringify` from writing `null` or `{}` for a value in metadata that JSON cannot hold. */
export function refuseLoss(name: string, value: unknown): unknown {
  const isLost =
    typeof value === "number" ? !Number.isFinite(value) : typeof value === "bigint" || isMap(value) || isSet(value);
  if (isLost) throw new TypeError(`${name} is ${String(value)}, which JSON cannot hold; give a string`);
  return value;
}
