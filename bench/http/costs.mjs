// Makes the calls on each line of standard input with the TypeScript client, and prints their mean processor time in µs.
// usage: costs.mjs CLIENT_MODULE URL

import { createInterface } from "node:readline";
import { pathToFileURL } from "node:url";

const [module, url] = process.argv.slice(2);
const { Client } = await import(pathToFileURL(module).href);
const client = new Client(url);

for await (const line of createInterface({ input: process.stdin })) {
  const { name, calls, rows } = JSON.parse(line);
  const method = name.replace(/_(.)/g, (_, letter) => letter.toUpperCase());
  const start = process.cpuUsage();
  for (const values of calls) {
    const reply = await client[method](...values);
    let left = rows;
    if (Symbol.asyncIterator in reply) for await (const _ of reply) if (--left === 0) break;
  }
  const { user, system } = process.cpuUsage(start);
  console.log((user + system) / calls.length);
}
