// Reads the API with the visitor's rights.

// The token stays in memory, and never enters the address or the browser's storage.
export const session = { token: "" };

/** Keeps the text of a number that JavaScript would round or reformat. Only metadata has such numbers. */
const keepDigits = (_, value, context) => (typeof value === "number" && context && context.source !== String(value) ? JSON.rawJSON(context.source) : value);

/** Returns a function that gives the reply to a GET, or null if nothing is at that path. `signal` ends its requests. */
export const reader = (signal) => async (path, query = {}) => {
  const given = Object.entries(query).filter(([, value]) => value);
  const headers = session.token ? { authorization: `Bearer ${session.token}` } : {};
  const response = await fetch(`v1/${path}?${new URLSearchParams(given)}`, { headers, signal, cache: "no-store" }).catch(() => {
    throw new Error("The node does not answer.");
  });
  const { ok, status } = response;
  // A proxy's own 404 must not pass for a missing record.
  if (!response.headers.get("content-type")?.includes("json")) throw Object.assign(new Error(`A proxy has answered with the status ${status}.`), { status });
  const reply = JSON.parse(await response.text(), keepDigits);
  if (!ok && reply.type === "/problems/not-found") return null;
  if (!ok) throw Object.assign(new Error(reply.detail ?? `The answer has the status ${status}.`), { status });
  if (Array.isArray(reply)) reply.cursor = response.headers.get("next-cursor");
  return reply;
};
