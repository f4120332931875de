// Browses the books in Chromium: those of `quorate demo`, and those of a client that may read one ledger only.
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
const quorate = (line) => execFileSync(binary, line.split(" ")).toString();

// Starts the demo, and returns the link to its books and the flag with its addresses.
async function startDemo() {
  const demo = spawn(binary, ["demo"], { stdio: ["pipe", "pipe", "inherit"] });
  let printed = "";
  for await (const line of createInterface(demo.stdout)) {
    printed += `${line}\n`;
    const found = [/http:\S+\/books/, /--addresses \S+/].map((pattern) => printed.match(pattern)?.[0]);
    if (found.every(Boolean)) return found;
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

async function main() {
  const [link, addresses] = await startDemo();
  const post = async (path, body) => {
    const reply = await fetch(new URL(`v1/${path}`, link), { method: "POST", headers: { "content-type": "application/json" }, body: JSON.stringify(body).replace('"DIGITS"', DIGITS) });
    assert.equal(reply.status, 200, await reply.text());
  };
  await post("accounts", [{ id: `@${HOSTILE}`, ledger: 840, code: 2, description: HOSTILE, metadata: { [HOSTILE]: HOSTILE, order: "DIGITS" } }]);
  const leg = (payer, payee, amount) => ({ debit_account_id: `@${payer}`, credit_account_id: `@${payee}`, amount });
  await post("transactions", { id: "@gift", description: HOSTILE, legs: [leg("bakery", "bank", 1), leg("bank/usd", HOSTILE, "12345678901234567891")] });

  const browser = await chromium.launch({ executablePath: execFileSync("which", ["chromium"]).toString().trim(), args: ["--disable-gpu"] });
  const page = await browser.newPage();
  const complaints = [];
  page.on("pageerror", (error) => complaints.push(error.message));
  page.on("request", (request) => request.method() === "GET" || complaints.push(request.url()));
  const shows = async (heading, ...parts) => {
    await page.getByRole("heading", { name: heading, level: 1 }).waitFor();
    const text = await page.locator("main").innerText();
    for (const part of parts) assert.ok(text.includes(part), `${part} is not in ${text}`);
    assert.equal(await page.locator("img").count(), 0);
    await page.evaluate(axe.source);
    assert.deepEqual(await page.evaluate("axe.run({ preload: false }).then((result) => result.violations.map((one) => one.id))"), []);
    return text;
  };
  const search = async (text) => {
    await page.getByRole("searchbox").fill(text);
    await page.keyboard.press("Enter");
  };

  await page.goto(link);
  await shows("Books", "US dollar", "bookshop");
  await search("bakery");
  await shows("Account bakery", "1780.59 EUR", "1480.59 EUR", "Rye flour, invoice 2041");
  await page.getByRole("region", { name: "Open holds" }).getByText("300.00 EUR").waitFor();
  await page.getByRole("img", { name: "The balance over time" }).waitFor();
  await page.screenshot({ path: `${shots}/books.png`, fullPage: true });
  await page.getByRole("link", { name: HOSTILE }).click();
  await shows("Transaction gift", "booked", "123456789012345678.91 USD");
  await search(HOSTILE);
  await shows(`Account ${HOSTILE}`, JSON.stringify(HOSTILE), DIGITS);

  permitOnlyDollars(addresses);
  await search("bakery");
  await shows("Nothing found");
  await search("gift");
  await page.getByRole("alert").or(page.getByText("“gift”")).waitFor();
  await page.getByRole("link", { name: "Quorate books" }).click();
  assert.doesNotMatch(await shows(/^Books$/, "bookshop/usd"), /EUR|bakery/);

  const token = quorate("cert token add auditor books");
  const guarded = spawn(binary, ["demo", "--test", "--until-eof", "--http=127.0.0.1:0", "--http-tokens=tokens.toml"]);
  const [line] = await once(createInterface(guarded.stdout), "line");
  await page.goto(`${JSON.parse(line).url}/books`);
  await shows("The books need a token");
  await page.getByLabel("Token").fill(token);
  await page.keyboard.press("Enter");
  await shows(/^Books$/);
  assert.ok(page.url().endsWith("/books"));
  assert.deepEqual(complaints, []);
  await browser.close();
  console.log("the page of the books passes");
}

main().then(() => process.exit(0));
