// Tests the wallet against the real ledger.

import assert from "node:assert/strict";
import { test, type TestContext } from "node:test";
import { testLedger } from "quorate/testing";
import { Wallet } from "./wallet.js";

async function setUp(context: TestContext) {
  const ledger = await testLedger(context);
  await ledger.advance(new Date("2100-01-15"));
  const wallet = new Wallet([ledger.url], ledger.token);
  await wallet.setUp();
  await wallet.open("bakery", "A customer");
  await wallet.open("mill", "A supplier");
  await wallet.topUp("top-up", "bakery", "100");
  return { ledger, wallet };
}

test("a payment is booked once and reversed once", async (context) => {
  const { wallet } = await setUp(context);
  const pay = () => wallet.pay("order", "bakery", "mill", "12.50", "Flour");
  assert.deepEqual([await pay(), await pay(), await wallet.available("bakery")], ["booked", "booked", "87.40"]);
  const reverse = () => wallet.reverse("order");
  assert.deepEqual(
    [await reverse(), await reverse(), await wallet.available("bakery")],
    ["booked", "booked", "100.00"],
  );
});

test("refunds never exceed their payment", async (context) => {
  const { wallet } = await setUp(context);
  await wallet.pay("order", "bakery", "mill", "12.50", "Flour");
  const refund = () => wallet.refund("refund", "order", "10", "Torn bags");
  assert.deepEqual([await refund(), await refund()], ["booked", "booked"]);
  assert.equal(await wallet.refund("more", "order", "2.51", "Late"), "exceeds_reversible_amount");
  assert.equal(await wallet.available("bakery"), "97.40");
});

test("a payment without room for its fee moves nothing", async (context) => {
  const { wallet } = await setUp(context);
  assert.equal(await wallet.pay("order", "bakery", "mill", "100", "Flour"), "exceeds_credits");
  assert.equal(await wallet.available("mill"), "0.00");
});

test("a hold expires after a week", async (context) => {
  const { ledger, wallet } = await setUp(context);
  await wallet.hold("hotel", "bakery", "50", "Hotel");
  await ledger.advance("6d");
  assert.equal(await wallet.available("bakery"), "50.00");
  await ledger.advance("1d");
  assert.equal(await wallet.available("bakery"), "100.00");
  assert.equal(await wallet.capture("check-out", "hotel", "50"), "pending_transfer_expired");
});

test("a statement has only its month", async (context) => {
  const { ledger, wallet } = await setUp(context);
  await ledger.advance(new Date("2100-02-01"));
  await wallet.exchange("trip", "bakery", "10", "1630");
  const lines = async (month: number) =>
    (await wallet.statement("bakery", 2100, month)).map((line) => `${line.description} ${line.balance}`);
  assert.deepEqual([await lines(1), await lines(2)], [["Top-up 100.00"], ["Exchange 90.00"]]);
  assert.equal(await wallet.available("bakery", "JPY"), "1630");
});

test("a raised hold is captured in parts", async (context) => {
  const { ledger, wallet } = await setUp(context);
  await wallet.hold("hotel", "bakery", "50", "Hotel");
  await ledger.advance("6d");
  const raise = () => wallet.raiseHold("longer", "hotel", "80");
  assert.deepEqual([await raise(), await raise()], ["booked", "booked"]);
  assert.equal(await wallet.capture("first-week", "hotel", "45", false), "booked");
  await ledger.advance("6d");
  assert.equal(await wallet.available("bakery"), "20.00");
  assert.equal(await wallet.capture("check-out", "hotel", "30"), "booked");
  assert.equal(await wallet.available("bakery"), "25.00");
});

test("a closed month takes no further fee", async (context) => {
  const { ledger, wallet } = await setUp(context);
  await ledger.advance(new Date("2100-02-03"));
  assert.equal(await wallet.charge("january", "bakery", "2", "2100-01-31"), "booked");
  await wallet.close("2100-01");
  assert.equal(await wallet.charge("january", "bakery", "2", "2100-01-31"), "booked");
  assert.equal(await wallet.charge("forgotten", "bakery", "3", "2100-01-31"), "period_closed");
  assert.equal(await wallet.available("bakery"), "98.00");
});
