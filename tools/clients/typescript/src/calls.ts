// The three forms of the generated operations: one reply, the rows of a list, and the pages of a report.

import { FIRST_WAIT_MS, OutcomeUnknown, type Route, Transport } from "./transport.js";

/** Returns whether an event was refused without using up its id, so that an earlier attempt may still succeed. */
function hasOpenRefusal(route: Route, value: unknown): boolean {
  const statuses = Array.isArray(value) ? value.map((result: { status: string }) => result.status) : [];
  if (/credit-limits$|amendments$/.test(route.path)) return !statuses.every((one) => /^(created|exists)/.test(one));
  return statuses.some((one) => one.endsWith("_full"));
}

export class Calls extends Transport {
  protected async call<T>(route: Route, variable: unknown, query: object, body?: unknown): Promise<T> {
    // These writes have neither an id nor a version, so a later attempt does not make the earlier ones harmless. A
    // node should therefore give up before the client does.
    const { attachment_version, timeout_ms } = query as Record<string, unknown>;
    const isUnconditional = ["PUT", "DELETE"].includes(route.method) && !attachment_version;
    if (isUnconditional) query = { ...query, timeout_ms: timeout_ms ?? 0.9 * FIRST_WAIT_MS };
    const reply = await this.send(route, variable, query, body);
    if (reply.isRepetition && (isUnconditional || hasOpenRefusal(route, reply.value))) {
      throw new OutcomeUnknown("an earlier attempt has no answer and may still arrive; check the result later");
    }
    return reply.value as T;
  }

  protected async *rows<T>(route: Route, variable: unknown, query: object): AsyncIterable<T> {
    for await (const page of this.pages<T[]>(route, variable, query)) yield* page;
  }

  protected async *pages<T>(route: Route, variable: unknown, query: object): AsyncIterable<T> {
    for (;;) {
      const reply = await this.send(route, variable, query);
      const after = reply.cursor ?? (reply.value as { cursor?: string }).cursor;
      yield reply.value as T;
      if (after === undefined) return;
      query = { ...query, after };
    }
  }
}
