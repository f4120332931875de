// The client, which adds the stream of changes to the generated operations.

import { sleep } from "./clock.js";
import { Operations } from "./operations.js";
import { PAUSE_MAX_MS, Unavailable } from "./transport.js";
import type { Changes, ListChangesQuery } from "./types.js";

const WAIT_MS = 5_000;
const CHANGES = { method: "GET", path: "/v1/changes", writes: false, presents: true, mark: "changes" };

/** A client of one cluster. */
export class Client extends Operations {
  /**
   * Yields pages of changes until `stop` is aborted, and waits through outages. Store a page's `cursor` once you have
   * handled it. The promise resolves with the first page read, which fixes `after: "now"`. That page may be empty.
   */
  async follow(query: ListChangesQuery = {}, stop?: AbortSignal): Promise<AsyncIterable<Changes>> {
    const first = await this.send(CHANGES, null, { ...query, wait_ms: 0 }, undefined, stop);
    return this.#continue(first.value as Changes, { ...query, wait_ms: query.wait_ms ?? WAIT_MS }, stop);
  }

  async *#continue(page: Changes, query: ListChangesQuery, stop?: AbortSignal): AsyncIterable<Changes> {
    query.after = page.cursor;
    yield page;
    for (;;) {
      try {
        page = (await this.send(CHANGES, null, query, undefined, stop)).value as Changes;
      } catch (error) {
        if (stop?.aborted) return;
        if (!(error instanceof Unavailable)) throw error;
        process.emitWarning(`the stream of changes waits: ${error.message}`);
        await sleep(PAUSE_MAX_MS);
        continue;
      }
      query.after = page.cursor;
      if (page.changes.length) yield page;
    }
  }
}
