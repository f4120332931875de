// A wallet that stores nothing itself. Each `key` is an idempotency key, so every call may be repeated.

import { type AccountFlag, Client, type NewLeg, type StatementLine } from "quorate";

const LEDGERS = [
  { ledger: 978, name: "Euro", currency: "EUR", scale: 2 },
  { ledger: 392, name: "Yen", currency: "JPY", scale: 0 },
];
const WEEK = 7 * 86_400;

function leg(payer: string, payee: string, amount: string, currency = "EUR"): NewLeg {
  return { debit_account_id: `@${payer}:${currency}`, credit_account_id: `@${payee}:${currency}`, amount };
}

export class Wallet {
  readonly client: Client;

  constructor(nodes: string[], token?: string) {
    this.client = new Client(nodes, { token, amounts: "decimal", times: "iso" });
  }

  async setUp(): Promise<void> {
    for (const { ledger, ...definition } of LEDGERS) await this.client.defineLedger(ledger, definition);
    for (const name of ["bank", "cards", "fees"]) await this.open(name, `Our account for ${name}`, false);
  }

  async open(name: string, description: string, isCustomer = true): Promise<void> {
    const flags: AccountFlag[] = isCustomer ? ["debits_must_not_exceed_credits"] : [];
    const terms = { code: 1, description, flags };
    const accounts = LEDGERS.map(({ ledger, currency }) => ({ id: `@${name}:${currency}`, ledger, ...terms }));
    for (const { status } of await this.client.createAccounts(accounts)) {
      if (status !== "created" && status !== "exists") throw new Error(`${name} cannot be opened: ${status}`);
    }
  }

  /** Returns `booked`, or the reason for the refusal. */
  async book(key: string, description: string, ...legs: NewLeg[]): Promise<string> {
    return (await this.client.createTransaction({ id: `@${key}`, description, legs })).reason ?? "booked";
  }

  topUp(key: string, name: string, amount: string): Promise<string> {
    return this.book(key, "Top-up", leg("bank", name, amount));
  }

  pay(key: string, payer: string, payee: string, amount: string, purpose: string): Promise<string> {
    return this.book(key, purpose, leg(payer, payee, amount), leg(payer, "fees", "0.10"));
  }

  hold(key: string, name: string, amount: string, merchant: string): Promise<string> {
    return this.book(key, merchant, { ...leg(name, "cards", amount), flags: ["pending"], timeout: WEEK });
  }

  /** Raises a hold to a new total, and keeps it for another week. */
  async raiseHold(key: string, hold: string, total: string): Promise<string> {
    const change = { id: `@${key}`, amount: total, timeout: WEEK };
    return (await this.client.changeHold(`@${hold}`, change)).reason ?? "booked";
  }

  async capture(key: string, hold: string, amount: string, final = true): Promise<string> {
    const capture = { id: `@${key}`, description: "Card payment", amount, final };
    return (await this.client.captureHold(`@${hold}`, capture)).reason ?? "booked";
  }

  exchange(key: string, name: string, euros: string, yen: string): Promise<string> {
    return this.book(key, "Exchange", leg(name, "bank", euros), leg("bank", name, yen, "JPY"));
  }

  async reverse(key: string): Promise<string> {
    return (await this.client.reverseTransaction(`@${key}`)).reason ?? "booked";
  }

  /** Pays back a part of a payment, and keeps its fee. */
  async refund(key: string, payment: string, amount: string, purpose: string): Promise<string> {
    const refund = { id: `@${key}`, description: purpose, legs: [{ leg: 0, amount }] };
    return (await this.client.createReversal(`@${payment}`, refund)).reason ?? "booked";
  }

  /** Charges a fee that counts on a given day, unless its month is closed. */
  async charge(key: string, name: string, amount: string, day: string): Promise<string> {
    const fee = { id: `@${key}`, value_date: day, legs: [leg(name, "fees", amount)] };
    return (await this.client.createTransaction(fee)).reason ?? "booked";
  }

  /** Closes the books through a month such as `2026-06`. */
  async close(month: string): Promise<void> {
    for (const { ledger } of LEDGERS) await this.client.closePeriod(ledger, { timestamp_max: month });
  }

  async available(name: string, currency = "EUR"): Promise<string> {
    return (await this.client.getAvailable(`@${name}:${currency}`)).available;
  }

  async statement(name: string, year: number, month: number): Promise<StatementLine[]> {
    const day = (time: number) => new Date(time).toISOString().slice(0, 10);
    const period = { timestamp_min: day(Date.UTC(year, month - 1, 1)), timestamp_max: day(Date.UTC(year, month, 0)) };
    const lines = [];
    for await (const page of this.client.getStatementPages(`@${name}:EUR`, period)) lines.push(...page.lines);
    return lines;
  }
}
