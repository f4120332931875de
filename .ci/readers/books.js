// Browses the books in Chromium: those of `quorate demo`, those of two regions with a long history, and those behind tokens.
const assert = require("node:assert/strict");
const { execFileSync, spawn } = require("node:child_process");
const { once } = require("node:events");
const fs = require("node:fs");
const { createInterface } = require("node:readline");
const axe = require("axe-core");
const { chromium } = require("playwright-core");

const [binary, shots] = process.argv.slice(2);
const HOSTILE = '<img src=x onerror="alert(1)"> & #/?%';
const DIGITS = "[12345678901234567891,1.10]";
const DESKTOP = { width: 1280, height: 800 };
const PHONE = { width: 390, height: 800 };
const quorate = (line) => execFileSync(binary, line.split(" ")).toString();
const leg = (payer, payee, amount) => ({ debit_account_id: `@${payer}`, credit_account_id: `@${payee}`, amount });

let page;
const region = (name) => page.getByRole("region", { name });
const follow = (name) => page.getByRole("link", { name, exact: true }).click();
const settled = () => page.locator('main[aria-busy="false"]').waitFor();

// Returns a function that sends a write to the API at this address, and checks that all of it is booked, unless its id says otherwise.
const writer = (address) => async (path, body, method = "POST") => {
  const reply = await fetch(new URL(`v1/${path}`, address), { method, headers: { "content-type": "application/json" }, body: JSON.stringify(body).replace('"DIGITS"', DIGITS) });
  const text = await reply.text();
  assert.equal(reply.status, 200, text);
  if (body.id !== "@too-much") assert.doesNotMatch(text, /"status":"(?!created|booked)/);
};

// Waits for a view, and checks its texts, its accessibility, and that no user's text has become markup.
async function shows(heading, ...parts) {
  await page.getByRole("heading", { name: heading, level: 1 }).waitFor();
  await settled();
  const text = await page.locator("main").innerText();
  for (const part of parts) assert.ok(text.includes(part), `${part} is not in ${text}`);
  assert.equal(await page.locator("img").count(), 0);
  await page.evaluate(axe.source);
  assert.deepEqual(await page.evaluate("axe.run({ preload: false }).then((result) => result.violations.map((one) => `${one.id}: ${one.nodes[0].html}`))"), []);
  return text;
}

// Takes screenshots, and checks at both sizes that every amount and time is in view, and that no time is broken.
async function look(name) {
  for (const [size, colorScheme] of [[PHONE, "dark"], [DESKTOP, "light"]]) {
    await page.setViewportSize(size);
    await page.emulateMedia({ colorScheme });
    await page.screenshot({ path: `${shots}/books-${name}-${size.width}.png`, fullPage: true });
    assert.equal(await page.evaluate("document.documentElement.scrollWidth"), size.width, `${name} is too wide`);
    const isMisplaced = (one) => one.getBoundingClientRect().left < 0 || one.getBoundingClientRect().right > innerWidth || (!one.matches(".long") && one.getClientRects().length > 1);
    assert.deepEqual(await page.evaluate(`[...document.querySelectorAll(".money, time")].filter(${isMisplaced}).map((one) => one.textContent)`), [], name);
  }
}

async function search(text) {
  await page.getByRole("searchbox").fill(text);
  await page.keyboard.press("Enter");
}

// Returns the texts in one column of the statement.
const column = (title) => region("Statement").locator(`td[data-label="${title}"]`).allInnerTexts();
const cents = (text) => BigInt(text.replace("−", "-").replace(/[^-\d]/g, ""));

// Starts the demo, and returns its process, the link to its books and the flag with its addresses.
async function startDemo() {
  const demo = spawn(binary, ["demo"], { stdio: ["pipe", "pipe", "inherit"] });
  let printed = "";
  for await (const line of createInterface(demo.stdout)) {
    printed += `${line}\n`;
    const found = [/http:\S+\/books/, /--addresses \S+/].map((pattern) => printed.match(pattern)?.[0]);
    if (found.every(Boolean)) return [demo, ...found];
  }
  throw new Error("the demo has printed no link to its books");
}

function permitOnlyDollars(addresses) {
  const approvers = ["one", "two", "three"];
  const keys = approvers.map((name) => `${name} = "${quorate(`rules key ${name}.key`).trim()}"\n`).join("");
  fs.writeFileSync("rules.toml", `cluster = 1\nversion = 1\nfrom = 2020-01-01T00:00:00Z\n[approvers]\n${keys}[clients]\nlocal = { read = [840] }\n`);
  for (const name of approvers) quorate(`rules sign rules.toml --key ${name}.key`);
  quorate(`rules put rules.toml ${addresses}`);
}

async function checkDemo() {
  const [demo, link, addresses] = await startDemo();
  const post = writer(link);
  await post("accounts", [{ id: `@${HOSTILE}`, ledger: 840, code: 2, description: HOSTILE, metadata: { [HOSTILE]: HOSTILE, order: "DIGITS" } }]);
  await post("transactions", { id: "@gift", description: HOSTILE, legs: [leg("bakery", "bank", 1), leg("bank/usd", HOSTILE, "12345678901234567891")] });
  await page.goto(link);
  await shows("Books", "US dollar", "bookshop");
  await look("overview");
  await search("bakery");
  await shows("Account bakery", "1,780.59 EUR", "1,480.59 EUR", "Rye flour, invoice 2041");
  await region("Open holds").getByText("300.00 EUR").waitFor();
  await page.getByRole("img", { name: "The balance over time" }).waitFor();
  await look("account");
  await follow(HOSTILE);
  await shows("Transaction gift", "booked", "123,456,789,012,345,678.91 USD");
  await look("transaction");
  await search(HOSTILE);
  await shows(`Account ${HOSTILE}`, JSON.stringify(HOSTILE), DIGITS);
  await search("bank/usd");
  await page.locator(".extremes").getByText("−123,456,789,012,346,218.91 USD").waitFor();
  await look("long-amounts");

  permitOnlyDollars(addresses);
  await search("bakery");
  await shows("Nothing found");
  await search("gift");
  assert.doesNotMatch(await shows("Transaction", "678.91 USD", "further legs"), /EUR|bakery/);
  await look("one-leg");
  await follow("Quorate books");
  assert.doesNotMatch(await shows(/^Books$/, "bookshop/usd"), /EUR|bakery/);
  demo.kill("SIGINT");
}

// Starts the regions de, with euros in ledger 1, and us, with dollars in ledger 2. Returns the addresses of their APIs.
function startRegions() {
  quorate("cert new --domain bank.example --regions de,us --out two");
  const section = (name, at) => `[[region]]\nname = "${name}"\ncluster = ${at + 1}\nledgers = ["${at + 1}..${at + 1}"]\npeering = ["127.0.0.1:${6100 + at}"]\n`;
  fs.writeFileSync("two.toml", `${["de", "us"].map(section).join("")}accounts_of = { de = ["3"] }\n`);
  return ["de", "us"].map((name, at) => {
    quorate(`format --data-dir two-${name} --cluster ${at + 1} --node 1 --nodes 1=127.0.0.1:${6000 + at} --cores 1 --segment 4MiB`);
    const flags = `--data-dir two-${name} --map two.toml --region-tls two/region-${name} --http 127.0.0.1:${6200 + at} --admin none --io threads --reserve-transfers 0 --log error`;
    spawn(binary, ["start", ...flags.split(" ")], { stdio: "inherit" });
    return `http://127.0.0.1:${6200 + at}/`;
  });
}

// Imports three years of an account that has 1,200 euros at most, but for a few days in the second year.
async function importHistory(post) {
  const imported = (day, event) => ({ ledger: 1, code: 1, flags: ["imported"], timestamp: new Date(Date.UTC(2022, 0, 1 + day)).toISOString(), ...event });
  await post("ledgers/1", { name: "Euro", currency: "EUR", scale: 2 }, "PUT");
  await post("accounts", ["@bank", "@saver"].map((id, at) => imported(at, { id })));
  const weeks = Array.from({ length: 150 }, (_, week) => [7 * week + 5, week ? (week % 2 ? 20_000 : -20_000) : 100_000, `Week ${week}`]);
  const peak = [[496, 25_000_000, "Sale of the house"], [499, -25_500_000, "Purchase of the flat"], [500, 500_000, "Loan"]];
  const all = [...weeks, ...peak].toSorted((one, other) => one[0] - other[0]);
  await post("transfers", all.map(([day, amount, description]) => imported(day, { id: `@day-${day}`, description, ...(amount > 0 ? leg("bank", "saver", amount) : leg("saver", "bank", -amount)) })));
}

async function checkChart() {
  await search("saver");
  await shows("Account saver");
  await page.locator(".extremes").waitFor();
  assert.deepEqual(await page.locator(".extremes dd").allInnerTexts(), ["251,000.00 EUR", "−4,000.00 EUR"]);
  const heights = (await page.locator(".chart .line").getAttribute("d")).match(/(?<=V)[\d.]+/g).map(Number);
  assert.deepEqual([Math.min(...heights), Math.max(...heights)], [0, 100]);
  assert.equal((await column("Description"))[0], "Week 149");
  await look("history");
}

async function checkScrolling(post) {
  const line = page.getByRole("link", { name: "Week 110" });
  await line.scrollIntoViewIfNeeded();
  const { y } = await line.boundingBox();
  await line.click();
  await shows("Transfer day-775");
  await post("transfers", [{ id: "@meanwhile", ledger: 1, code: 1, ...leg("bank", "saver", 1) }]);
  await page.goBack();
  await shows("Account saver", "meanwhile");
  assert(Math.abs((await line.boundingBox()).y - y) < 2, "the line has moved");
  await follow("Next page");
  const first = page.getByRole("link", { name: "Week 100" });
  await first.waitFor();
  assert.equal((await column("Description"))[0], "Week 100");
  const box = await first.boundingBox();
  assert(box.y > 0 && box.y < 150, `the first line is at ${box.y}`);
}

async function checkPeriod() {
  const show = async (from, to) => {
    await page.getByLabel("From", { exact: true }).fill(from);
    await page.getByLabel("To", { exact: true }).fill(to);
    await page.getByRole("button", { name: "Show" }).click();
  };
  await show("2023-06-01", "2023-05-01");
  await region("Statement").getByRole("alert").getByText("ends before it begins").waitFor();
  assert.equal(await page.getByLabel("From", { exact: true }).inputValue(), "2023-06-01");
  await look("wrong-period");
  await show("2023-05-13", "2023-05-31");
  await page.getByRole("link", { name: "Loan" }).waitFor();
  assert.deepEqual((await column("Balance")).at(-1), "251,000.00 EUR");
}

async function checkFreshness(post) {
  const balance = page.locator(".tiles dd").first();
  await search("saver");
  await balance.getByText("1,200.01 EUR").waitFor();
  await post("transfers", [{ id: "@again", ledger: 1, code: 1, ...leg("bank", "saver", 99) }]);
  await search("saver");
  await balance.getByText("1,201.00 EUR").waitFor();

  const { promise: released, resolve: release } = Promise.withResolvers();
  await page.route("**/available?*", (route) => released.then(() => route.fallback()), { times: 1 });
  await search("bank");
  await page.getByRole("status").getByText("Loading").waitFor();
  assert.doesNotMatch(await page.locator("main").innerText(), /saver|EUR/);
  release();
  await shows("Account bank");
  assert.equal(await page.getByRole("status").innerText(), "");
}

async function checkFacts(post) {
  const limited = (id) => ({ id, ledger: 1, code: 2, flags: ["debits_must_not_exceed_credits"] });
  await post("accounts", ["@card", "@former"].map(limited));
  await post("credit-limits", [{ id: "@limit", account_id: "@card", ledger: 1, amount: 50_000 }]);
  const hold = (id, amount) => ({ id, ledger: 1, code: 1, flags: ["pending"], description: id.slice(1), ...leg("card", "bank", amount) });
  const ends = [["@Fuel", "post", 6_150], ["@Car", "void", 0]].map(([id, kind, amount]) => ({ id: `${id}-end`, pending_id: id, amount, flags: [`${kind}_pending_transfer`] }));
  const salary = { id: "@salary", ledger: 1, code: 1, description: "Salary", value_date: "2026-06-30", ...leg("bank", "card", 20_000) };
  const closing = { id: "@closing", ledger: 1, code: 1, flags: ["pending", "closing_debit"], ...leg("former", "bank", 0) };
  await post("transfers", [salary, hold("@Fuel", 10_000), hold("@Car", 25_000), ...ends, hold("@Hotel", 30_000), closing]);
  await search("card");
  await shows("Account card");
  assert.equal((await page.locator(".tiles").innerText()).replaceAll("\n", " "), "Balance 138.50 EUR Available 338.50 EUR Held for debits 300.00 EUR Credit limit 500.00 EUR");
  const [amounts, balances] = [await column("Amount"), await column("Balance")];
  assert.deepEqual(amounts.filter(Boolean), ["−61.50 EUR", "+200.00 EUR"]);
  amounts.slice(0, -1).forEach((amount, at) => assert.equal(cents(balances[at + 1]) + cents(amount), cents(balances[at])));
  await page.locator(".extremes").waitFor();
  await look("holds");
  await search("former");
  await shows("Account former", "Closed");
}

async function checkRegions(de, us) {
  await us("accounts", [3, 4].map((id) => ({ id, ledger: 2, code: 1 })));
  await de("ledgers/2", { name: "US dollar", currency: "USD", scale: 2 }, "PUT");
  await de("accounts", [{ id: 4, ledger: 1, code: 1, description: "A local customer" }]);
  await de("transactions", { id: "@abroad", legs: [leg("saver", "bank", 100), { debit_account_id: 3, credit_account_id: 4, ledger: 2, amount: 108 }] });
  await search("abroad");
  await shows("Transaction abroad");
  const foreign = page.getByRole("row").filter({ hasText: "1.08 USD" });
  assert.match(await foreign.innerText(), /region us/);
  assert.equal(await foreign.getByRole("link").count(), 0);
  await look("abroad");

  await de("transfers", [{ id: 4, ledger: 1, code: 1, ...leg("bank", "saver", 1) }]);
  await de("transactions", { id: "@4", legs: [leg("bank", "saver", 1)] });
  await search("4");
  await shows("Search for 4");
  assert.deepEqual(await page.locator("td.main").allInnerTexts(), ["Account 4", "Transfer 4", "Transaction 4"]);
  await look("search");
  await follow("Account 4");
  await shows("Account 4", "A local customer");
}

async function checkRefunds(post) {
  await post("transactions", { id: "@order", description: "Two lamps", legs: [leg("saver", "bank", 8_000), leg("saver", "bank", 490)] });
  await post("transactions/@order/reversals", { id: "@refund", description: "One lamp came back", legs: [{ leg: 0, amount: 4_000 }] });
  await post("transactions/@order/reversals", { id: "@too-much", description: "Both lamps", legs: [{ leg: 0, amount: 8_000 }] });
  await search("order");
  await shows("Transaction order", "80.00 EUR", "40.00 EUR");
  await look("refunded");
  await region("Details").getByRole("link").click();
  await shows("Transaction refund", "One lamp came back", "40.00 EUR");
  await search("too-much");
  assert.match(await shows("Transaction too-much", "Both lamps", "80.00 EUR", "saver"), /exceeds reversible amount/i);
  await look("refused");
}

async function checkTokens() {
  const [auditor, operator] = ["auditor books", "operator admin"].map((holder) => quorate(`cert token add ${holder}`).trim());
  const guarded = spawn(binary, ["demo", "--test", "--until-eof", "--http=127.0.0.1:0", "--http-tokens=tokens.toml"]);
  const [line] = await once(createInterface(guarded.stdout), "line");
  const enter = async (token) => {
    await page.getByLabel("Token").fill(token);
    await page.keyboard.press("Enter");
  };
  const signOut = page.getByRole("button", { name: "Sign out" });
  await page.goto(`${JSON.parse(line).url}/books`);
  await shows("The books need a token");
  assert(await signOut.isHidden());
  await enter(operator);
  await page.locator("form").getByRole("alert").getByText("may not").waitFor();
  assert(await signOut.isVisible());
  await look("wrong-token");
  await enter(auditor);
  await shows(/^Books$/);
  assert.ok(page.url().endsWith("/books"));
  await signOut.click();
  await shows("The books need a token");
  assert.equal(await page.getByRole("alert").count(), 0);
}

async function main() {
  const browser = await chromium.launch({ executablePath: execFileSync("which", ["chromium"]).toString().trim(), args: ["--disable-gpu"] });
  page = await browser.newPage({ viewport: DESKTOP });
  const complaints = [];
  page.on("pageerror", (error) => complaints.push(error.message));
  page.on("console", (message) => message.text().includes("Content Security Policy") && complaints.push(message.text()));
  page.on("request", (request) => request.method() === "GET" || complaints.push(request.url()));
  await checkDemo();

  const addresses = startRegions();
  for (const port of [6000, 6001]) quorate(`status --addresses 127.0.0.1:${port} --until healthy`);
  const [de, us] = addresses.map(writer);
  await importHistory(de);
  await page.goto(`${addresses[0]}books`);
  await checkChart();
  await checkScrolling(de);
  await checkPeriod();
  await checkFreshness(de);
  await checkFacts(de);
  await checkRegions(de, us);
  await checkRefunds(de);
  await checkTokens();
  assert.deepEqual(complaints, []);
  await browser.close();
  console.log("the page of the books passes");
}

main().then(() => process.exit(0));
