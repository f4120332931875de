// Prints the processor time that the installed client takes to pay, beside that of `node:http` with `JSON`.

import { request } from "node:http";
import { newId } from "quorate";
import { TestLedger } from "quorate/testing";

const ROUNDS = 15;
const ledger = await TestLedger.start();
await ledger.client.createAccounts([1n, 2n].map((id) => ({ id, ledger: 1, code: 1 })));

function payPlainly(batch) {
  const body = batch.map((one) => ({
    ...one,
    id: String(one.id),
    debit_account_id: String(one.debit_account_id),
    credit_account_id: String(one.credit_account_id),
    amount: String(one.amount),
  }));
  const options = { method: "POST", headers: { "content-type": "application/json" } };
  return new Promise((resolve) => {
    request(`${ledger.url}/v1/transfers`, options, (response) => {
      const chunks = [];
      response.on("data", (chunk) => chunks.push(chunk)).on("end", () => resolve(JSON.parse(Buffer.concat(chunks))));
    }).end(JSON.stringify(body));
  });
}

async function microseconds(pay, calls, rows) {
  const transfer = () => ({ id: newId(), debit_account_id: 1n, credit_account_id: 2n, amount: 5n, ledger: 1, code: 1 });
  const batches = Array.from({ length: calls }, () => Array.from({ length: rows }, transfer));
  const start = process.cpuUsage();
  for (const batch of batches) await pay(batch);
  const { user, system } = process.cpuUsage(start);
  return (user + system) / calls / rows;
}

for (const [unit, calls, rows] of [
  ["call", 200, 1],
  ["row", 5, 1000],
]) {
  const times = [[], []];
  for (let round = 0; round < ROUNDS; round++) {
    times[0].push(await microseconds((batch) => ledger.client.createTransfers(batch), calls, rows));
    times[1].push(await microseconds(payPlainly, calls, rows));
  }
  const [own, plain] = times.map((all) => all.sort((a, b) => a - b)[ROUNDS >> 1]);
  console.log(
    `TypeScript, a ${unit}: ${own.toFixed(1)} µs, with node:http ${plain.toFixed(1)} µs, ratio ${(own / plain).toFixed(2)}`,
  );
}
await ledger.close();
