// Exchanges one request for its whole response, with Node's own HTTP client or with the application's `fetch`.

import http from "node:http";
import https from "node:https";

export interface Message {
  method: string;
  /** The path and the query. */
  target: string;
  headers: Record<string, string>;
  body: string | undefined;
}

export interface Answer {
  status: number;
  cursor: string | undefined;
  text: string;
}

export interface Exchange {
  answer: Promise<Answer>;
  /** Makes the answer fail with this error. */
  abort(error: Error): void;
}

/** Uses the global agents, which keep their connections open. A call costs less than half of what `fetch` does. */
export function withNode(node: URL, { method, target, headers, body }: Message): Exchange {
  const { promise, resolve, reject } = Promise.withResolvers<Answer>();
  const [hostname, path] = [node.hostname.replace(/^\[|\]$/g, ""), node.pathname.replace(/\/$/, "") + target];
  const { request } = node.protocol === "https:" ? https : http;
  const sent = request({ hostname, port: node.port, path, method, headers }, (response) => {
    const [chunks, status] = [[] as Buffer[], response.statusCode ?? 0];
    const cursor = response.headers["next-cursor"] as string | undefined;
    response.on("data", (chunk: Buffer) => chunks.push(chunk));
    response.on("end", () => resolve({ status, cursor, text: Buffer.concat(chunks).toString() }));
    response.on("error", reject);
  });
  sent.on("error", reject).end(body);
  return { answer: promise, abort: (error) => sent.destroy(error) };
}

export function withFetch(own: typeof fetch, node: URL, { method, target, headers, body }: Message): Exchange {
  const attempt = new AbortController();
  const answer = async () => {
    const url = node.href.replace(/\/$/, "") + target;
    const response = await own(url, { method, headers, body, signal: attempt.signal, redirect: "manual" });
    const cursor = response.headers.get("next-cursor") ?? undefined;
    return { status: response.status, cursor, text: await response.text() };
  };
  return { answer: answer(), abort: (error) => attempt.abort(error) };
}
