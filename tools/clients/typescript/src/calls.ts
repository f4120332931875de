// The three forms of the generated operations: one reply, the rows of a list, and the pages of a report.

import { FIRST_WAIT_MS, OutcomeUnknown, type Route, Transport } from "./transport.js";
import type { Transaction } from "./types.js";

export class Calls extends Transport {
  protected async call<T>(route: Route, variable: unknown, query: object, body?: unknown): Promise<T> {
    // These writes use up no id, so the last attempt does not make the earlier ones harmless. A node should
    // therefore give up before the client does.
    if (/attachment$|reversal$/.test(route.path)) query = { timeout_ms: 0.9 * FIRST_WAIT_MS, ...query };
    const reply = await this.send(route, variable, query, body);
    const isOpen = route.path.endsWith("/reversal") && (reply.value as Transaction).status !== "booked";
    if (reply.isRepetition && (isOpen || route.path.endsWith("/attachment"))) {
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
