// Draws an account's balance over time. Every period is drawn from its lowest to its highest balance, so no peak is lost.

import { day, element, facts, iso, money, problem } from "./books-parts.js";

/** The most periods in one reply, and the replies that are read before the visitor has to ask for more. */
const PERIODS = 400;
const REPLIES = 10;
const [WIDTH, HEIGHT] = [1000, 100];

const least = (all) => all.reduce((one, other) => (other < one ? other : one));
const greatest = (all) => all.reduce((one, other) => (other > one ? other : one));
const ofDate = (text) => BigInt(Date.parse(text) || 0) * 1_000_000n;
const DAY = 86_400_000_000_000n;

/** Returns the figures, the drawing and its axis. `periods` are in the order of time, and `range` has the two ends of the axis. */
function draw(ledger, opening, periods, range) {
  const low = least([opening, ...periods.map((one) => one.low)]);
  const high = greatest([opening, ...periods.map((one) => one.high)]);
  const start = least([range[0], periods[0]?.first ?? range[0]]);
  const end = greatest([start + 1n, range[1], periods.at(-1)?.last ?? 0n]);
  const x = (time) => ((WIDTH * Number(time - start)) / Number(end - start)).toFixed(2);
  const y = (value) => (high === low ? HEIGHT / 2 : (HEIGHT * Number(high - value)) / Number(high - low)).toFixed(2);
  const steps = periods.map((one) => `H${x(one.first)}V${y(one.high)}V${y(one.low)}V${y(one.closing)}`);
  const line = `M0 ${y(opening)}${steps.join("")}H${WIDTH}`;
  const base = y(least([greatest([0n, low]), high]));
  const picture = element(
    "svg",
    { viewBox: `0 0 ${WIDTH} ${HEIGHT}`, preserveAspectRatio: "none", role: "img", "aria-label": "The balance over time" },
    element("path", { class: "area", d: `${line}V${base}H0Z` }),
    low <= 0n && high >= 0n && element("path", { class: "zero", d: `M0 ${base}H${WIDTH}` }),
    element("path", { class: "line", d: line }),
  );
  const readout = element("span", { class: "readout" });
  picture.addEventListener("pointermove", ({ offsetX }) => {
    const pointed = start + BigInt(Math.round((Number(end - start) * Math.max(offsetX, 0)) / picture.clientWidth));
    readout.replaceChildren(day(pointed), ": ", money(periods.findLast((one) => one.first <= pointed)?.closing ?? opening, ledger));
  });
  picture.addEventListener("pointerleave", () => readout.replaceChildren());
  const tick = (time) => element("time", {}, end - start < DAY ? iso(time).slice(0, 19).replace("T", " ") : iso(time).slice(0, 10));
  const figures = facts({ Highest: money(high, ledger), Lowest: money(low, ledger) }, "extremes");
  return [figures, picture, element("p", { class: "axis" }, tick(start), readout, tick(end))];
}

/** Returns the chart of a statement's period. It fills itself, from the newest transfers back. */
export function chart(get, account, period) {
  const box = element("div", { class: "chart" }, element("p", { class: "quiet" }, "Drawing the balance…"));
  const now = BigInt(Date.now()) * 1_000_000n;
  const start = greatest([ofDate(period.timestamp_min), period.by_value_date && period.timestamp_min ? 0n : BigInt(account.timestamp)]);
  const end = period.timestamp_max ? least([ofDate(period.timestamp_max) + DAY - 1n, now]) : now;
  const periods = [];
  async function extend(after, replies) {
    const page = await get(`accounts/${account.id}/extremes`, { ...period, reversed: true, limit: PERIODS, after });
    for (const one of page.lines) {
      const [first, last, low, high, closing] = [one.timestamp_first, one.timestamp_last, one.lowest_balance, one.highest_balance, one.closing_balance].map(BigInt);
      periods.unshift({ first, last, low, high, closing });
    }
    box.replaceChildren(...draw(account.ledger, BigInt(page.opening_balance), periods, [page.cursor ? periods[0].first : least([start, end]), end]));
    if (!page.cursor) return;
    const more = replies === 1 ? element("button", {}, "Draw earlier transfers") : "Reading earlier transfers…";
    box.append(element("p", { class: "quiet" }, "The chart does not have the whole period yet. ", more));
    if (replies > 1) return extend(page.cursor, replies - 1);
    more.addEventListener("click", () => fill(page.cursor), { once: true });
  }
  const fill = (after) => extend(after, REPLIES).catch((error) => box.replaceChildren(problem({ message: `The balance cannot be drawn: ${error.message}` })));
  fill();
  return box;
}
