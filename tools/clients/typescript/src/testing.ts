// Starts the real ledger for tests.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { delimiter, dirname, join } from "node:path";
import { createInterface } from "node:readline";
import { Client } from "./client.js";
import { QuorateError, refusal } from "./transport.js";
import { encode, kindOf, type TemporalTime } from "./values.js";

export interface Addresses {
  url: string;
  cluster: number;
  /** The address for commands. A reset changes it. */
  address: string;
  /** The address for TigerBeetle's clients. A reset changes it. */
  tigerbeetle: string;
}

/** Returns an empty ledger that ends with this test of `node:test`. */
export async function testLedger(test: { after(hook: () => Promise<void>): void }): Promise<TestLedger> {
  const ledger = await TestLedger.start();
  test.after(() => ledger.close());
  return ledger;
}

export class TestLedger {
  readonly token = process.env.QUORATE_TEST_TOKEN || undefined;
  readonly client: Client;

  private constructor(
    readonly url: string,
    readonly close: () => Promise<void>,
  ) {
    this.client = new Client(url, { token: this.token });
  }

  /** Runs `quorate demo --test`, or resets the one at QUORATE_TEST_URL with the token in QUORATE_TEST_TOKEN. */
  static async start(): Promise<TestLedger> {
    if (process.env.QUORATE_TEST_URL) {
      const ledger = new TestLedger(process.env.QUORATE_TEST_URL.replace(/\/$/, ""), async () => {});
      await ledger.reset();
      return ledger;
    }
    if (process.platform !== "linux")
      throw new QuorateError("the server runs only on Linux; start one there, and set QUORATE_TEST_URL");
    const program = join(__dirname, "../bin/quorate");
    const child = spawn(program, ["demo", "--test", "--until-eof", "--output=text"], {
      stdio: ["pipe", "pipe", "inherit"],
      // The program is a script for Node.js, which an editor may have started without a PATH.
      env: { ...process.env, PATH: [dirname(process.execPath), process.env.PATH ?? []].flat().join(delimiter) },
    });
    const ended = once(child, "close");
    const started = once(createInterface(child.stdout), "line") as Promise<string[]>;
    const [line] = await Promise.race([started, ended.then(() => [])]);
    if (!line) throw new QuorateError("the test ledger has not started, and has written the cause to standard error");
    // A ledger that nobody closes ends with this process, and does not keep it alive.
    child.stdout.destroy();
    child.unref();
    return new TestLedger((JSON.parse(line) as Addresses).url, async () => {
      child.ref();
      child.kill();
      await ended;
    });
  }

  async #control(method: string, path: string): Promise<Addresses & { now: string }> {
    // A step of the clock must not be repeated, so there is only one attempt.
    const headers = this.token ? { authorization: `Bearer ${this.token}` } : undefined;
    const response = await fetch(`${this.url}/test${path}`, { method, headers });
    if (response.status !== 200) throw refusal({ status: response.status, text: await response.text() });
    return (await response.json()) as Addresses & { now: string };
  }

  /** Empties the ledger, and puts its clock back to the system's time. */
  async reset(): Promise<void> {
    await this.#control("POST", "/reset");
  }

  /** Advances the clock by a duration such as "7d", or to a time. Resolves when the holds that are then due have expired. */
  async advance(
    step: string | Date | TemporalTime | { readonly [Symbol.toStringTag]: "Temporal.Duration" },
  ): Promise<void> {
    if (typeof step === "number") throw new TypeError('the step has no unit; give a text such as "7d", or a Date');
    if (kindOf(step) === "Temporal.Duration")
      step = `${Math.ceil((step as Temporal.Duration).total("milliseconds"))}ms`;
    const query = new URLSearchParams(
      typeof step === "string" ? { by: step } : { to: encode(step, "the time") as string },
    );
    await this.#control("POST", `/clock?${query.toString()}`);
  }

  async now(): Promise<Date> {
    return new Date((await this.#control("GET", "")).now);
  }

  addresses(): Promise<Addresses> {
    return this.#control("GET", "");
  }
}
