// Sends a request to one node after the other, until it has an outcome. Only Quorate's own answers are final,
// because a proxy without a node behind it may answer with any status.

import { after, now, sleep } from "./clock.js";
import { encode, refuseLoss } from "./values.js";

/** The time for which the first attempt waits. It doubles whenever all nodes were silent. */
export const FIRST_WAIT_MS = 5_000;
export const PAUSE_MAX_MS = 1_000;
/** Each call needs a connection, and a node shares 1,024 among all its clients. */
const CALLS_MAX = 64;
/** A longer cursor of changes, as with thousands of groups, travels in a header, because a URL is limited. */
const CURSOR_IN_URL_MAX = 8_000;

/** A call has no result. */
export class QuorateError extends Error {
  override name = this.constructor.name;
}

/** The API has refused the request, and nothing has changed. */
export class Refused extends QuorateError {
  constructor(
    readonly status: number,
    /** The kind of error, such as `not-found`, or null if a proxy has answered in place of a test ledger. */
    readonly kind: string | null,
    readonly detail: string,
  ) {
    super(`${status}: ${detail}`);
  }
}

/** No node has served the request in time, and nothing has changed. */
export class Unavailable extends QuorateError {}

/** The write may have happened, or may still happen. Repeat it with the same ids. */
export class OutcomeUnknown extends QuorateError {}

export interface Options {
  /** A function is called for every attempt. */
  token?: string | (() => string | Promise<string>);
  /** The default of the parameter `amounts`. */
  amounts?: "decimal";
  /** The default of the parameter `times`. */
  times?: "iso";
  /** The time for all attempts of a call. The default is a minute. */
  timeoutMs?: number;
  /** Replaces the global `fetch`, for example by one that has a client certificate. */
  fetch?: typeof fetch;
}

const OPTIONS = ["token", "amounts", "times", "timeoutMs", "fetch"];

export interface Route {
  method: string;
  path: string;
  writes: boolean;
  /** Whether the route takes the parameters `amounts` and `times`. */
  presents: boolean;
  /** A member that every reply has, or `[]` for a list, or nothing. It tells a reply from a proxy's own. */
  mark: string;
}

interface Reply {
  value: unknown;
  cursor: string | null;
  /** Whether an earlier attempt may have been executed. */
  isRepetition: boolean;
}

export async function refusal(response: Response): Promise<Refused> {
  const text = await response.text();
  try {
    const { type, detail } = JSON.parse(text) as { type: string; detail: string };
    if (type.startsWith("/problems/")) return new Refused(response.status, type.slice("/problems/".length), detail);
  } catch {
    // The answer is a proxy's own.
  }
  return new Refused(response.status, null, text.slice(0, 200));
}

/** Returns whether TLS is set up wrongly. */
function isOfHandshake(error: Error): boolean {
  return /CERT|LEAF_SIGNATURE|UNKNOWN_CA|WRONG_VERSION|PACKET_LENGTH/.test(
    String((error.cause as { code?: string } | undefined)?.code),
  );
}

/** Returns whether waiting is unlikely to help, as when a proxy redirects, or wants a login or a smaller body. */
function isOfSetup(error: Error): boolean {
  if (!(error instanceof Refused)) return isOfHandshake(error);
  return !error.kind && (Math.trunc(error.status / 100) === 3 || [400, 401, 403, 407, 413].includes(error.status));
}

async function valueOf({ mark }: Route, response: Response): Promise<unknown> {
  if (response.status !== 200) throw await refusal(response);
  const value: unknown = await response.json();
  const isObject = typeof value === "object" && value !== null && !Array.isArray(value);
  if (mark === "[]" ? Array.isArray(value) : isObject && (!mark || mark in value)) return value;
  throw new Refused(200, null, JSON.stringify(value).slice(0, 200));
}

function mayHaveEffect(error: Error): boolean {
  if (isOfHandshake(error)) return false;
  if (error instanceof Refused) {
    // A proxy may give any server error after it has passed the request on.
    return error.kind
      ? error.kind === "outcome-unknown"
      : error.status === 408 || error.status < 300 || error.status >= 500;
  }
  const { code, syscall } = (error.cause ?? {}) as { code?: string; syscall?: string };
  return !/^(connect|getaddrinfo) |ECONNREFUSED|CONNECT_TIMEOUT/.test(`${syscall} ${code}`);
}

/** Fails if the token has not come by the deadline. */
function before<T>(deadline: number, headers: Promise<T>): Promise<T> {
  return new Promise((resolve, reject) => {
    const cancel = after(deadline - now(), () =>
      reject(new Unavailable("the function for the token has not returned in time")),
    );
    void headers.then(resolve, reject).finally(cancel);
  });
}

export class Transport {
  readonly #nodes: string[];
  readonly #options: Options & { timeoutMs: number };
  #current = 0;
  #calls = 0;
  readonly #waiting = new Set<() => void>();

  /** The nodes are addresses such as `https://db1:8400`. */
  constructor(nodes: string | readonly string[], options: Options = {}) {
    this.#nodes = (typeof nodes === "string" ? nodes.split(",") : nodes).map((node) => node.trim().replace(/\/$/, ""));
    if (this.#nodes.some((node) => node.includes("@")))
      throw new TypeError("an address has a user; give a token instead");
    if (!this.#nodes.length || !this.#nodes.every((node) => /^https?:\/\//.test(node) && URL.canParse(node))) {
      throw new TypeError(`the nodes are ${JSON.stringify(nodes)}; give addresses such as http://127.0.0.1:8400`);
    }
    const unknown = Object.keys(options).find((name) => !OPTIONS.includes(name));
    if (unknown) throw new TypeError(`the option ${unknown} is unknown; use ${OPTIONS.join(", ")}`);
    this.#options = { ...options, timeoutMs: Number(options.timeoutMs ?? 60_000) };
    if (!(this.#options.timeoutMs > 0 && this.#options.timeoutMs <= 86_400_000)) {
      throw new RangeError(`timeoutMs is ${options.timeoutMs}; give a time above 0, and at most a day`);
    }
  }

  async #headers(): Promise<Record<string, string>> {
    const [given, headers] = [this.#options.token, { "content-type": "application/json" }];
    if (given === undefined || given === null) return headers;
    let token: string;
    try {
      token = (typeof given === "string" ? given : await given()).trim();
    } catch (cause) {
      throw new Unavailable(`the function for the token has failed: ${String(cause)}`, { cause });
    }
    if (!/^[!-~]+$/.test(token))
      throw new TypeError("the token is empty, or has a space or a character that no token has");
    return { ...headers, authorization: `Bearer ${token}` };
  }

  #params(route: Route, query: object): URLSearchParams {
    const [{ amounts, times }, params] = [this.#options, new URLSearchParams()];
    const defaults = route.presents ? { amounts, times } : {};
    for (const [name, value] of [...Object.entries(defaults), ...Object.entries(query)]) {
      if (value !== undefined && value !== null) params.set(name, String(encode(value, name)));
    }
    return params;
  }

  protected async send(
    route: Route,
    variable: unknown,
    query: object,
    content?: unknown,
    stop?: AbortSignal,
  ): Promise<Reply> {
    const [id, params] = [String(encode(variable, "the id")), this.#params(route, query)];
    if (["", ".", ".."].includes(id)) throw new TypeError(`"${id}" is no id; a name begins with @`);
    const cursor = params.get("after") ?? "";
    const more: Record<string, string> = cursor.length > CURSOR_IN_URL_MAX ? { "last-event-id": cursor } : {};
    if (cursor.length > CURSOR_IN_URL_MAX) params.delete("after");
    const target = `${route.path.replace("{}", encodeURIComponent(id))}?${params.toString()}`;
    const body = JSON.stringify(encode(content, "the body"), refuseLoss);

    const longPoll = Number(params.get("wait_ms"));
    const repeat = () => this.#repeat(route, { target, more, body }, longPoll, stop);
    return longPoll ? repeat() : this.#inTurn(repeat);
  }

  /** Runs a call once fewer than the limit are running. Its wait for that has a timeout of its own. */
  async #inTurn(call: () => Promise<Reply>): Promise<Reply> {
    const deadline = now() + this.#options.timeoutMs;
    if (++this.#calls > CALLS_MAX) await new Promise<void>((resolve) => this.#waiting.add(resolve));
    try {
      if (now() > deadline) throw new Unavailable("the call has waited too long behind this client's other calls");
      return await call();
    } finally {
      const [next] = this.#waiting;
      this.#calls--;
      if (this.#waiting.delete(next)) next();
    }
  }

  async #repeat(
    route: Route,
    { target, more, body }: { target: string; more: Record<string, string>; body: string | undefined },
    longPoll: number,
    stop?: AbortSignal,
  ): Promise<Reply> {
    const { timeoutMs, fetch = globalThis.fetch } = this.#options;
    const count = this.#nodes.length;
    const deadline = now() + timeoutMs + longPoll;
    let [node, wait, isUnknown] = [this.#current, Math.min(FIRST_WAIT_MS, timeoutMs / count), false];
    try {
      for (let attempts = 1, setupFaults = 0, isRenewed = false; ; attempts++) {
        const [headers, attempt] = [await before(deadline, this.#headers()), new AbortController()];
        stop?.throwIfAborted();
        const abort = () => attempt.abort(new Error("it is silent"));
        const cancel = after(Math.min(wait + longPoll, deadline - now()), abort);
        stop?.addEventListener("abort", abort);
        let failure: Error;
        try {
          const response = await fetch(this.#nodes[node] + target, {
            method: route.method,
            headers: { ...headers, ...more },
            body,
            signal: attempt.signal,
            redirect: "manual",
          });
          const value = await valueOf(route, response);
          return { value, cursor: response.headers.get("next-cursor"), isRepetition: isUnknown };
        } catch (error) {
          failure = error as Error;
        } finally {
          cancel();
          stop?.removeEventListener("abort", abort);
        }
        isUnknown ||= route.writes && mayHaveEffect(failure);
        if (
          failure instanceof Refused &&
          failure.kind &&
          failure.status < 500 &&
          ![408, 429].includes(failure.status)
        ) {
          // The application may have replaced its token while the request was waiting.
          if (failure.status !== 401 || isRenewed) throw failure;
          if ((await before(deadline, this.#headers())).authorization === headers.authorization) throw failure;
          isRenewed = true;
        }
        const cause = `${this.#nodes[node]}: ${(failure.cause as Error | undefined)?.message || failure.message}`;
        this.#current = node = (node + 1) % count;
        if (attempt.signal.aborted) wait *= 2 ** (1 / count);
        const pause =
          attempts % count ? 0 : (0.5 + Math.random() / 2) * Math.min(PAUSE_MAX_MS, (50 * attempts) / count);
        setupFaults += Number(isOfSetup(failure));
        if (now() + pause >= deadline || (attempts === 2 * count && setupFaults === attempts))
          throw new Unavailable(`no node has served the request; the last was ${cause}`, { cause: failure });
        if (pause) await sleep(pause);
      }
    } catch (cause) {
      if (!isUnknown) throw cause;
      throw new OutcomeUnknown(`the write may have happened, so repeat it with the same ids (${String(cause)})`, {
        cause,
      });
    }
  }
}
