// Tests the installed client, with proxies that fail in front of a test ledger.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { text } from "node:stream/consumers";
import { test } from "node:test";
import { Client, newId, OutcomeUnknown, Refused, Unavailable } from "quorate";
import { testLedger } from "quorate/testing";

const transfer = (more) => ({
  id: newId(),
  debit_account_id: 1n,
  credit_account_id: 2n,
  ledger: 1,
  code: 1,
  amount: 1n,
  ...more,
});

async function setUp(context) {
  const ledger = await testLedger(context);
  await ledger.client.createAccounts([1n, 2n].map((id) => ({ id, ledger: 1, code: 1 })));
  return ledger;
}

/** Passes each write to the node, if there is one. Then it answers with a status, hangs up, or stays silent. */
async function proxy(context, answer, node) {
  const server = createServer(async (request, response) => {
    const body = await text(request);
    if (node)
      await fetch(node + request.url, { method: "POST", body, headers: { "content-type": "application/json" } });
    if (answer === "hang-up") response.destroy();
    else if (answer === "unauthorized") response.writeHead(401).end('{"type": "/problems/unauthorized", "detail": ""}');
    else if (answer !== "silence") response.writeHead(answer).end('{"status": "ok"}');
  });
  await once(server.listen(0, "127.0.0.1"), "listening");
  context.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}

for (const answer of ["hang-up", "silence", 200, 502, 503, 504]) {
  test(`after ${answer}, a chain is booked once`, async (context) => {
    const { client, url } = await setUp(context);
    const events = [{ flags: ["linked"] }, {}].map(transfer);
    const results = await new Client([await proxy(context, answer, url), url]).createTransfers(events);
    assert.equal(results[0].status, "exists");
    assert.equal((await client.getAccount(2n)).credits_posted, "2");
  });
}

test("a refusal does not hide an unknown outcome, and a closed port causes none", async (context) => {
  const nodes = [await proxy(context, 502), await proxy(context, "unauthorized")];
  await assert.rejects(new Client(nodes).createTransfers([transfer()]), OutcomeUnknown);
  await assert.rejects(new Client(nodes).lookupAccounts([1n]), Refused);
  const ledger = await testLedger(context);
  await ledger.close();
  await assert.rejects(new Client([ledger.url, nodes[1]]).createTransfers([transfer()]), Refused);
  await assert.rejects(new Client(ledger.url, { timeoutMs: 200 }).getAccount(1n), Unavailable);
  await assert.rejects(
    new Client(nodes, { timeoutMs: 200, token: () => new Promise(() => {}) }).getAccount(1n),
    Unavailable,
  );
});

test("a write without an id reports its unanswered attempt", async (context) => {
  const nodes = [await proxy(context, 502), (await setUp(context)).url];
  await assert.rejects(new Client(nodes).eraseAttachment(1n), OutcomeUnknown);
});

test("a refusal that spends no id reports an unanswered attempt", async (context) => {
  const nodes = [await proxy(context, 502), (await setUp(context)).url];
  const limit = { id: 1n, account_id: 404n, ledger: 1, amount: 5n };
  await assert.rejects(new Client(nodes).setCreditLimits([limit]), OutcomeUnknown);
});

test("a replaced token is tried, and a failing one is an outage", async (context) => {
  const [nodes, tokens] = [
    [await proxy(context, "unauthorized"), (await setUp(context)).url],
    ["old", "new", "new"],
  ];
  const client = new Client(nodes, { token: () => tokens.shift() ?? Promise.reject(new Error("down")) });
  assert.equal((await client.lookupAccounts([1n])).length, 1);
  await assert.rejects(client.lookupAccounts([1n]), Unavailable);
});

test("neither an undefined parameter nor a mistyped option changes the unit of amounts", async (context) => {
  const { client, url } = await setUp(context);
  await client.defineLedger(1, { name: "Euro", currency: "EUR", scale: 2 });
  await new Client(url, { amounts: "decimal" }).createTransfers([transfer({ amount: "12" })], { amounts: undefined });
  assert.equal((await client.getAccount(2n)).credits_posted, "1200");
  assert.throws(() => new Client(url, { amount: "decimal" }), TypeError);
});

test("amounts are exact and floats are refused", async (context) => {
  const { client } = await setUp(context);
  await client.createTransfers([transfer({ amount: 2n ** 100n + 1n, metadata: { amount: 1.5 } })]);
  for (const float of [{ amount: 1 }, { id: 2 ** 53 }])
    await assert.rejects(client.createTransfers([transfer(float)]), TypeError);
  assert.equal(BigInt((await client.getAccount(2n)).credits_posted), 2n ** 100n + 1n);
});

test("ids rise, and lists and the stream have every row once", async (context) => {
  const [{ client }, stop] = [await setUp(context), new AbortController()];
  const stream = await client.follow({ after: "now", limit: 7 }, stop.signal);
  const [events, listed, stated, seen] = [Array.from({ length: 25 }, transfer), [], [], []];
  assert(events.slice(1).every((one, before) => one.id > events[before].id));
  await client.createTransfers(events);
  for await (const one of client.listTransfers({ limit: 7, reversed: true })) listed.unshift(one);
  for await (const page of client.getStatementPages(1n, { limit: 7 })) stated.push(...page.lines);
  for await (const page of stream) {
    if (seen.push(...page.changes.map((change) => change.transfer)) >= events.length) setImmediate(() => stop.abort());
  }
  const ids = (rows) => rows.map((one) => BigInt(one.id));
  for (const rows of [listed, stated, seen]) assert.deepEqual(ids(rows), ids(events));
});

test("a burst of calls takes few connections", async (context) => {
  let [running, most] = [0, 0];
  const counting = (...request) => {
    most = Math.max(most, ++running);
    return fetch(...request).finally(() => running--);
  };
  const client = new Client((await setUp(context)).url, { fetch: counting });
  await Promise.all(Array.from({ length: 200 }, () => client.createTransfers([transfer()])));
  assert.deepEqual([most, (await client.getAccount(2n)).credits_posted], [64, "200"]);
});

for (const status of [200, 302, 403, 404]) {
  test(`a proxy's own ${status} is not final`, async (context) => {
    const [{ url }, ingress] = [await setUp(context), await proxy(context, status)];
    assert.equal((await new Client([ingress, url]).getAccount(1n)).id, "1");
    await assert.rejects(new Client(ingress, { timeoutMs: 200 }).getAccount(1n), Unavailable);
    await assert.rejects(new Client([ingress, url]).getAccount(3n), { kind: "not-found" });
  });
}

test("the stream waits while an ingress has no node", async (context) => {
  const { client, url } = await setUp(context);
  let refusals = 0;
  const ingress = (...request) => (refusals-- > 0 ? new Response("no such page", { status: 404 }) : fetch(...request));
  const stream = (await new Client(url, { fetch: ingress }).follow({ after: "now" }))[Symbol.asyncIterator]();
  await stream.next();
  await client.createTransfers([transfer({ id: 9n })]);
  refusals = 3;
  assert.equal((await stream.next()).value.changes[0].transfer.id, "9");
});

test("a call times out although the test has stopped the clock", async (context) => {
  const nodes = [await proxy(context, "silence"), await proxy(context, 503)];
  context.mock.timers.enable();
  context.mock.method(performance, "now", () => 0);
  await assert.rejects(new Client(nodes, { timeoutMs: 300 }).getAccount(1n), Unavailable);
  context.mock.timers.reset();
});

test("the days and moments of Temporal are understood, and other built-in objects are named", async (context) => {
  const ledger = await setUp(context);
  const [{ client }, noon] = [ledger, Temporal.ZonedDateTime.from("2100-03-01T12:00[Europe/Oslo]")];
  await ledger.advance(noon);
  await ledger.advance(Temporal.Duration.from({ days: 1 }));
  const [{ id }] = await client.createTransfers([
    transfer({ value_date: noon.toPlainDate().withCalendar("japanese") }),
  ]);
  assert.equal((await client.getTransfer(id, { details: true })).value_date, `${Date.UTC(2100, 2, 1)}000000`);
  const since = async (time) => (await Array.fromAsync(client.listTransfers({ timestamp_min: time }))).length;
  assert.deepEqual([await since(noon.add({ hours: 23 }).toInstant()), await since(noon.add({ hours: 25 }))], [1, 0]);
  await assert.rejects(since(noon.toPlainDateTime()), /timestamp_min is a Temporal.PlainDateTime/);
  for (const lossy of [{ flags: new Set(["pending"]) }, { metadata: { pattern: /a/ } }])
    await assert.rejects(client.createTransfers([transfer(lossy)]), TypeError);
});

test("a cursor that no URL could hold reaches the node", async (context) => {
  const { client } = await setUp(context);
  await assert.rejects(client.listChanges({ after: "x".repeat(66_000) }), /is no cursor/);
});

test("TLS at a plain port fails at once and changes nothing, and an address may have a prefix", async (context) => {
  const { url } = await setUp(context);
  for (const options of [{}, { fetch }]) {
    const wrong = new Client(url.replace("http:", "https:"), { ...options, timeoutMs: 86_400_000 });
    await assert.rejects(wrong.createTransfers([transfer()]), Unavailable);
    await assert.rejects(new Client(`${url}/ledger/`, options).getAccount(1n), { kind: "not-found" });
  }
});
