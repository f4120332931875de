// Browses the books through the API. The part of the address after # says what is shown.
// Users' text enters the page only as text nodes, and amounts are never rounded.

const ROWS = 50;
const CHART_POINTS = 120;

let ledgers = new Map();
let newestView = 0;
// The token stays in memory, and never enters the address or the browser's storage.
let token = "";

/** Keeps the text of a number that JavaScript would round or reformat. Only metadata has such numbers. */
const keepDigits = (_, value, context) => (typeof value === "number" && context && context.source !== String(value) ? JSON.rawJSON(context.source) : value);

/** Returns the reply to a GET, or null if nothing is at that path. */
async function get(path, query = {}) {
  const given = Object.entries(query).filter(([, value]) => value);
  const headers = token ? { authorization: `Bearer ${token}` } : {};
  const response = await fetch(`v1/${path}?${new URLSearchParams(given)}`, { headers });
  const reply = JSON.parse(await response.text(), keepDigits);
  if (response.status === 404) return null;
  if (!response.ok) throw Object.assign(new Error(reply.detail), { status: response.status });
  if (Array.isArray(reply)) reply.cursor = response.headers.get("next-cursor");
  return reply;
}

function element(name, attributes, ...children) {
  const isDrawing = ["svg", "path", "text"].includes(name);
  const node = isDrawing ? document.createElementNS("http://www.w3.org/2000/svg", name) : document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) node.setAttribute(key, value);
  node.append(...children.filter(Boolean));
  return node;
}

const link = (text, view) => element("a", { href: `#${new URLSearchParams(view)}` }, text);
const accountLink = (id, name) => link(name ?? id, { account: id });
const nextLink = (cursor, view, key = "after") => cursor && element("p", {}, link("Next page", { ...view, [key]: cursor }));
const time = (nanoseconds) => nanoseconds && new Date(Number(BigInt(nanoseconds) / 1000000n)).toISOString().slice(0, 19).replace("T", " ");
const ledgerName = (number) => ledgers.get(number)?.name || `Ledger ${number}`;

function transferLink(transfer) {
  const view = transfer.transaction_id ? { transaction: transfer.transaction_id } : { transfer: transfer.id };
  return link(transfer.description || transfer.name || transfer.id, view);
}

function money(amount, ledger) {
  const { scale, currency } = ledgers.get(ledger) ?? { scale: 0, currency: "" };
  const digits = String(amount).replace("-", "").padStart(scale + 1, "0");
  const decimal = scale ? `${digits.slice(0, -scale)}.${digits.slice(-scale)}` : digits;
  return `${BigInt(amount) < 0n ? "−" : ""}${decimal} ${currency}`.trim();
}

function facts(values) {
  const given = Object.entries(values).filter(([, value]) => value);
  return element("dl", {}, ...given.flatMap(([name, value]) => [element("dt", {}, name), element("dd", {}, value)]));
}

/** Returns a heading and a table. `columns` maps each column's title to the function that gives its cell. */
function table(title, rows, columns) {
  const style = (name) => (["Amount", "Balance"].includes(name) ? { class: "amount" } : {});
  const line = (tag, cell) => element("tr", {}, ...Object.keys(columns).map((name) => element(tag, style(name), cell(name))));
  const body = rows.map((row) => line("td", (name) => columns[name](row)));
  const content = rows.length ? element("table", {}, line("th", String), ...body) : element("p", {}, "There are none.");
  return element("section", { "aria-label": title, tabindex: 0 }, element("h2", {}, title), content);
}

function transferTable(title, transfers) {
  return table(title, transfers, {
    "Booked (UTC)": (one) => (one.timestamp === "0" ? "in another region" : link(time(one.timestamp), { transfer: one.id })),
    From: (one) => accountLink(one.debit_account_id, one.debit_account_name),
    To: (one) => accountLink(one.credit_account_id, one.credit_account_name),
    ...(transfers.some((one) => one.description) && { Description: transferLink }),
    ...(transfers.some((one) => one.state) && { Hold: (one) => one.state }),
    Amount: (one) => money(one.amount, one.ledger),
  });
}

const described = (one) => ({ Id: one.id, Description: one.description, Metadata: JSON.stringify(one.metadata), Attachment: one.attachment_hex });

/** Draws the balance at evenly spaced times, which takes equally long for any number of transfers. */
async function chart(account) {
  const balanceAt = (timestamp) => get(`accounts/${account.id}/balance`, { timestamp });
  const [first, last] = [BigInt(account.timestamp), BigInt((await balanceAt()).changed)];
  const times = Array.from({ length: CHART_POINTS + 1 }, (_, at) => first + ((last - first) * BigInt(at)) / BigInt(CHART_POINTS));
  const values = (await Promise.all(times.map(balanceAt))).map((one) => BigInt(one.credits_posted) - BigInt(one.debits_posted));
  const sorted = values.toSorted((one, other) => Number(one - other));
  const [low, high] = [sorted[0], sorted.at(-1)];
  const y = (value) => 150 - (130 * Number(value - low)) / Number(high - low || 1n);
  const steps = values.map((value, at) => `H${130 + (860 * at) / CHART_POINTS}V${y(value)}`);
  const label = (x, top, anchor, text) => element("text", { x, y: top, "text-anchor": anchor }, text);
  return element(
    "svg",
    { viewBox: "0 0 1000 180", role: "img", "aria-label": "The balance over time" },
    element("path", { d: `M130 ${y(values[0])}${steps.join("")}H1000` }),
    ...[low, high].map((value) => label(120, y(value) + 4, "end", money(value, account.ledger))),
    label(130, 174, "start", time(first)),
    label(1000, 174, "end", time(last)),
  );
}

function periodForm(view) {
  const field = (text, attributes) => element("label", {}, text, element("input", attributes));
  return element(
    "form",
    {},
    element("input", { type: "hidden", name: "account", value: view.account }),
    field("From", { type: "date", name: "from", value: view.from ?? "" }),
    field("To", { type: "date", name: "to", value: view.to ?? "" }),
    field("By value date", { type: "checkbox", name: "by_value_date", value: "true", ...(view.by_value_date && { checked: "" }) }),
    element("button", {}, "Show"),
  );
}

async function showAccount(id, view) {
  const account = await get(`accounts/${id}`, { details: true });
  if (!account) return null;
  const period = { timestamp_min: view.from, timestamp_max: view.to, by_value_date: view.by_value_date };
  const [funds, holds, statement, drawing] = await Promise.all([
    get(`accounts/${id}/available`),
    get(`accounts/${id}/holds`, { details: true, limit: ROWS, after: view.holds_after }),
    get(`accounts/${id}/statement`, { ...period, limit: ROWS, after: view.after }),
    chart(account).catch((error) => element("p", {}, `The balance cannot be drawn: ${error.message}`)),
  ]);
  const own = (amount) => money(amount, account.ledger);
  const lines = table("Statement", statement.lines, {
    "Booked (UTC)": (line) => time(line.timestamp),
    "Value date": (line) => time(line.value_date)?.slice(0, 10),
    Description: transferLink,
    Counterparty: (line) => accountLink(line.counterparty_id, line.counterparty_name),
    Type: (line) => (line.state ? `hold, ${line.state}` : line.type),
    Amount: (line) => own((line.side === "debit") !== (line.type === "void") ? -BigInt(line.amount) : line.amount),
    Balance: (line) => own(line.balance),
  });
  lines.firstChild.after(periodForm({ ...view, account: account.id }), facts({ "Opening balance": own(statement.opening_balance) }));
  return [
    element("h1", {}, `Account ${account.name ?? account.id}`),
    facts({ Balance: own(funds.balance), Available: own(funds.available), Ledger: link(ledgerName(account.ledger), { ledger: account.ledger }), ...described(account) }),
    drawing,
    transferTable("Open holds", holds),
    nextLink(holds.cursor, view, "holds_after"),
    lines,
    nextLink(statement.cursor, view),
  ];
}

async function showTransaction(id) {
  const one = await get(`transactions/${id}`, { details: true });
  const other = (transaction) => transaction && link(transaction, { transaction });
  return one && [
    element("h1", {}, `Transaction ${one.name ?? one.id}`),
    facts({ Status: one.status, Reason: one.reason, ...described(one), "Value date": time(one.value_date), Reverses: other(one.reverses), "Reversed by": one.may_be_reversed ? "unknown, because rows are lost" : other(one.reversed_by) }),
    transferTable("Legs", one.legs),
  ];
}

async function showTransfer(id) {
  const one = await get(`transfers/${id}`, { details: true });
  const other = (kind, target) => target && target !== "0" && link(target, { [kind]: target });
  return one && [
    element("h1", {}, `Transfer ${one.name ?? one.id}`),
    facts({
      ...described(one),
      Flags: one.flags.join(", "),
      "Value date": time(one.value_date),
      Transaction: other("transaction", one.transaction_id),
      "Ends the hold": other("transfer", one.pending_id),
      "Ended by": other("transfer", one.ended_by),
      "Ended at": time(one.ended_at),
    }),
    transferTable("Booking", [one]),
  ];
}

async function showOverview(view) {
  const accounts = await get("accounts", { details: true, limit: ROWS, ledger: view.ledger, after: view.after });
  const ledgerLink = (one) => link(ledgerName(one.ledger), { ledger: one.ledger });
  return [
    element("h1", {}, view.ledger ? ledgerName(Number(view.ledger)) : "Books"),
    !view.ledger && table("Ledgers", [...ledgers.values()], { Name: ledgerLink, Number: (one) => one.ledger, Currency: (one) => one.currency }),
    table("Accounts", accounts, {
      Account: (one) => accountLink(one.id, one.name),
      Description: (one) => one.description,
      Ledger: ledgerLink,
      Balance: (one) => money(one.balance, one.ledger),
    }),
    nextLink(accounts.cursor, view),
  ];
}

/** Shows the first account, transaction or transfer that has the name or the id in the view. */
async function content(view) {
  const text = (view.search ?? view.account ?? view.transaction ?? view.transfer)?.trim();
  if (!text) return showOverview(view);
  const isId = /^(@.+|\d{1,39}|[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12})$/i.test(text) && !(/^\d+$/.test(text) && BigInt(text) >> 128n);
  for (const id of isId ? [text, `@${text}`] : [`@${text}`]) {
    for (const [kind, show] of Object.entries({ account: showAccount, transaction: showTransaction, transfer: showTransfer })) {
      const found = (view.search || view[kind]) && (await show(encodeURIComponent(id), view));
      if (found) return found;
    }
  }
  return [element("h1", {}, "Nothing found"), element("p", {}, `Nothing that you may read has exactly the name or the id “${text}”.`)];
}

function tokenForm() {
  const input = element("input", { type: "password", required: "", autocomplete: "off", pattern: "[ -~]+" });
  const form = element("form", {}, element("label", {}, "Token", input), element("button", {}, "Read the books"));
  form.addEventListener("submit", (event) => {
    event.preventDefault();
    event.stopPropagation();
    token = input.value.trim();
    render();
  });
  return form;
}

async function render() {
  const [number, main] = [++newestView, document.querySelector("main")];
  main.ariaBusy = true;
  let nodes;
  try {
    ledgers = new Map((await get("ledgers")).map((one) => [one.ledger, one]));
    nodes = await content(Object.fromEntries(new URLSearchParams(location.hash.slice(1))));
  } catch (error) {
    nodes = [element("h1", {}, "The books cannot be read"), element("p", { role: "alert" }, error.message)];
    if (error.status === 401) nodes = [element("h1", {}, "The books need a token"), token && nodes[1], tokenForm()];
  }
  if (number !== newestView) return;
  main.replaceChildren(...nodes.filter(Boolean));
  main.ariaBusy = false;
}

addEventListener("submit", (event) => {
  event.preventDefault();
  location.hash = new URLSearchParams(new FormData(event.target));
});
addEventListener("hashchange", render);
render();
