// Sends a request to one node after the other, until it has an outcome. Only Quorate's own answers are final,
// because a proxy without a node behind it may answer with any status.

import { after, now, sleep } from "./clock.js";
import { type Answer, type Message, withFetch, withNode } from "./exchange.js";
import { encode } from "./values.js";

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
  /** Sends the requests in place of `node:http`, for example with a client certificate. */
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
  cursor: string | undefined;
  /** Whether an earlier attempt may have been executed. */
  isRepetition: boolean;
}

export function refusal({ status, text }: Omit<Answer, "cursor">): Refused {
  try {
    const { type, detail } = JSON.parse(text) as { type: string; detail: string };
    if (type.startsWith("/problems/")) return new Refused(status, type.slice("/problems/".length), detail);
  } catch {
    // The answer is a proxy's own.
  }
  return new Refused(status, null, text.slice(0, 200));
}

/** Returns the system's error, which `fetch` wraps in one of its own. */
function causeOf(error: Error): NodeJS.ErrnoException {
  return (error.cause as Error | undefined) ?? error;
}

/** Returns whether TLS is set up wrongly. */
function isOfHandshake(error: Error): boolean {
  const { code, message } = causeOf(error);
  if (code === "EPROTO") return /wrong version|packet length|certificate|unknown ca/.test(message);
  return /CERT|LEAF_SIGNATURE|UNKNOWN_CA|WRONG_VERSION|PACKET_LENGTH/.test(String(code));
}

/** Returns whether waiting is unlikely to help, as when a proxy redirects, or wants a login or a smaller body. */
function isOfSetup(error: Error): boolean {
  if (!(error instanceof Refused)) return isOfHandshake(error);
  return !error.kind && (Math.trunc(error.status / 100) === 3 || [400, 401, 403, 407, 413].includes(error.status));
}

function valueOf({ mark }: Route, answer: Answer): unknown {
  if (answer.status !== 200) throw refusal(answer);
  const value: unknown = JSON.parse(answer.text);
  const isObject = typeof value === "object" && value !== null && !Array.isArray(value);
  if (mark === "[]" ? Array.isArray(value) : isObject && (!mark || mark in value)) return value;
  throw refusal(answer);
}

function mayHaveEffect(error: Error): boolean {
  if (isOfHandshake(error)) return false;
  if (error instanceof Refused) {
    // A proxy may give any server error after it has passed the request on.
    return error.kind
      ? error.kind === "outcome-unknown"
      : error.status === 408 || error.status < 300 || error.status >= 500;
  }
  const { code, syscall } = causeOf(error);
  return !/^(connect|getaddrinfo) |ECONNREFUSED|CONNECT_TIMEOUT/.test(`${syscall} ${code}`);
}

/** Calls the function for the token, and fails if it has not returned by the deadline. */
async function tokenBefore(deadline: number, get: () => string | Promise<string>): Promise<string> {
  const late = Promise.withResolvers<never>();
  const cancel = after(deadline - now(), () => late.reject(new Error("it has not returned in time")));
  try {
    return (await Promise.race([get(), late.promise])).trim();
  } catch (cause) {
    throw new Unavailable(`the function for the token has failed: ${String(cause)}`, { cause });
  } finally {
    cancel();
  }
}

export class Transport {
  readonly #nodes: URL[];
  readonly #options: Options & { timeoutMs: number };
  #current = 0;
  #calls = 0;
  readonly #waiting = new Set<() => void>();

  /** The nodes are addresses such as `https://db1:8400`. */
  constructor(nodes: string | readonly string[], options: Options = {}) {
    const urls = (typeof nodes === "string" ? nodes.split(",") : nodes).map((node) => node.trim());
    if (urls.some((node) => node.includes("@"))) throw new TypeError("an address has a user; give a token instead");
    if (!urls.length || !urls.every((node) => /^https?:\/\//.test(node) && URL.canParse(node))) {
      throw new TypeError(`the nodes are ${JSON.stringify(nodes)}; give addresses such as http://127.0.0.1:8400`);
    }
    this.#nodes = urls.map((url) => new URL(url));
    const unknown = Object.keys(options).find((name) => !OPTIONS.includes(name));
    if (unknown) throw new TypeError(`the option ${unknown} is unknown; use ${OPTIONS.join(", ")}`);
    this.#options = { ...options, timeoutMs: Number(options.timeoutMs ?? 60_000) };
    if (!(this.#options.timeoutMs > 0 && this.#options.timeoutMs <= 86_400_000)) {
      throw new RangeError(`timeoutMs is ${options.timeoutMs}; give a time above 0, and at most a day`);
    }
  }

  async #headers(deadline: number): Promise<Record<string, string>> {
    const [given, headers] = [this.#options.token, { "content-type": "application/json" }];
    if (given === undefined || given === null) return headers;
    const token = typeof given === "string" ? given.trim() : await tokenBefore(deadline, given);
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
    const headers: Record<string, string> = cursor.length > CURSOR_IN_URL_MAX ? { "last-event-id": cursor } : {};
    if (cursor.length > CURSOR_IN_URL_MAX) params.delete("after");
    if (!/^[!-~]*$/.test(headers["last-event-id"] ?? "")) throw new TypeError("after is no cursor");
    const target = `${route.path.replace("{}", encodeURIComponent(id))}?${params.toString()}`;
    const body = JSON.stringify(encode(content, "the body"));

    const longPoll = Number(params.get("wait_ms"));
    const repeat = () => this.#repeat(route, { method: route.method, target, headers, body }, longPoll, stop);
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

  async #repeat(route: Route, message: Message, longPoll: number, stop?: AbortSignal): Promise<Reply> {
    const { timeoutMs, fetch } = this.#options;
    const count = this.#nodes.length;
    const deadline = now() + timeoutMs + longPoll;
    let [node, wait, isUnknown] = [this.#current, Math.min(FIRST_WAIT_MS, timeoutMs / count), false];
    try {
      for (let attempts = 1, setupFaults = 0, isRenewed = false; ; attempts++) {
        const headers = await this.#headers(deadline);
        stop?.throwIfAborted();
        const [url, sent] = [this.#nodes[node], { ...message, headers: { ...headers, ...message.headers } }];
        const exchange = fetch ? withFetch(fetch, url, sent) : withNode(url, sent);
        const abort = () => {
          wait *= 2 ** (1 / count);
          exchange.abort(new Error("it is silent"));
        };
        const cancel = after(Math.min(wait + longPoll, deadline - now()), abort);
        stop?.addEventListener("abort", abort);
        let failure: Error;
        try {
          const answer = await exchange.answer;
          return { value: valueOf(route, answer), cursor: answer.cursor, isRepetition: isUnknown };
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
          if ((await this.#headers(deadline)).authorization === headers.authorization) throw failure;
          isRenewed = true;
        }
        const cause = `${url.href}: ${causeOf(failure).message || causeOf(failure).code}`;
        this.#current = node = (node + 1) % count;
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
