// The views of the books. Each reads what it needs with `get`, and returns its nodes, or null if its record does not exist.

import { chart } from "./books-chart.js";
import { badge, card, day, element, facts, heading, ledgerName, ledgers, link, money, pager, problem, quiet, table, time } from "./books-parts.js";

const ROWS = 50;
const TONES = { booked: "good", open: "warn", unfinished: "warn", refused: "bad" };

/** Returns a record's name, or else its id, whose middle is left out if it is long. */
const label = (id, name) => name ?? (id.length > 20 ? element("span", { title: id }, `${id.slice(0, 8)}…${id.slice(-8)}`) : id);
// Groups may each have a record with the same id, so a link also names the ledger.
const accountLink = (id, name, ledger) => link(label(id, name), { account: id, ledger });
const ledgerLink = (ledger) => link(ledgerName(ledger), { ledger });
const inWords = (flags) => flags.join(", ").replaceAll("_", " ");
const status = (word) => word && badge(word, TONES[word]);
const described = (one) => ({ Id: one.id, Description: one.description, Metadata: one.metadata && element("code", {}, JSON.stringify(one.metadata)), Attachment: one.attachment_hex });
const withDuplicates = (found) => (found ? [found, ...(found.duplicates ?? [])] : []);
const inLedger = (found, ledger) => withDuplicates(found).find((one) => !ledger || one.ledger === Number(ledger));

function transferLink(one, ledger) {
  const view = one.transaction_id ? { transaction: one.transaction_id } : { transfer: one.id, ledger };
  return link(one.description || label(one.id, one.name), view);
}

function transferTable(transfers, isBooked = true) {
  // The accounts of a leg in another region are not those that have the same ids here.
  const isForeign = (one) => one.region || (isBooked && one.timestamp === "0");
  const party = (side) => (one) => (isForeign(one) ? one[`${side}_account_id`] : accountLink(one[`${side}_account_id`], one[`${side}_account_name`], one.ledger));
  const foreign = (one) => badge(one.region ? `In the region ${one.region}` : "In another region");
  return table(transfers, {
    "Booked (UTC)": ["when", (one) => (isForeign(one) ? foreign(one) : isBooked && link(time(one.timestamp), { transfer: one.id, ledger: one.ledger }))],
    Description: ["main", (one) => one.description && transferLink(one, one.ledger)],
    From: ["labelled", party("debit")],
    To: ["labelled", party("credit")],
    Hold: ["labelled", (one) => status(one.state)],
    Amount: ["amount", (one) => money(one.amount, one.ledger)],
    Reversed: ["amount labelled", (one) => one.reversed_amount && money(one.reversed_amount, one.ledger)],
  });
}

function periodForm(view) {
  const date = (text, name) => element("label", {}, text, element("input", { type: "date", name, value: view[name] }));
  const choice = (text, name) => element("label", { class: "choice" }, element("input", { type: "checkbox", name, value: "true", checked: view[name] }), text);
  const kept = ["account", "ledger"].map((name) => element("input", { type: "hidden", name, value: view[name] }));
  const choices = [choice("By value date", "by_value_date"), choice("Oldest first", "oldest_first")];
  return element("form", { class: "period" }, ...kept, date("From", "from"), date("To", "to"), ...choices, element("button", {}, "Show"));
}

/** Returns the table of a statement's page. Its amounts lead from its opening balance to its last balance, so a hold has none. */
function statementTable(page, isOldestFirst) {
  const own = (amount, isSigned) => money(amount, page.ledger, isSigned);
  const hold = (line) => {
    if (line.type === "post") return quiet("Posts a hold");
    if (line.type === "void") return element("span", { class: "quiet" }, "Releases ", own(line.amount));
    return line.type === "pending" && element("span", { class: "quiet" }, own(line.amount), line.side === "debit" ? " held " : " expected ", status(line.state));
  };
  const ofLine = (cell) => (line) => line.id && cell(line);
  const opening = { balance: page.opening_balance };
  return table(isOldestFirst ? [opening, ...page.lines] : [...page.lines, opening], {
    "Booked (UTC)": ["when", (line) => time(line.timestamp)],
    "Value date": ["when labelled", (line) => day(line.value_date)],
    Description: ["main", (line) => (line.id ? transferLink(line, page.ledger) : quiet("Opening balance"))],
    Counterparty: ["party", ofLine((line) => accountLink(line.counterparty_id, line.counterparty_name, page.ledger))],
    Hold: ["hold", ofLine(hold)],
    Amount: ["amount", (line) => ["transfer", "post"].includes(line.type) && own(line.side === "debit" ? -BigInt(line.amount) : line.amount, true)],
    Balance: ["amount labelled", (line) => own(line.balance)],
  });
}

/** Returns the statement with its form. If it cannot be read, the form stays, and the reason stands beside it. */
async function statement(get, account, view) {
  const period = { ledger: account.ledger, timestamp_min: view.from, timestamp_max: view.to, by_value_date: view.by_value_date };
  const page = await get(`accounts/${account.id}/statement`, { ...period, reversed: !view.oldest_first, limit: ROWS, after: view.after }).catch((error) => error);
  if (page instanceof Error) return card("Statement", periodForm(view), problem(page), pager("statement", view, "after"));
  const none = !page.lines.length && element("p", { class: "quiet" }, "The period has no transfers.");
  return card("Statement", periodForm(view), chart(get, account, period), statementTable(page, view.oldest_first), none, pager("statement", view, "after", page.cursor));
}

async function showAccount(get, id, given) {
  const account = inLedger(await get(`accounts/${id}`, { details: true }), given.ledger);
  if (!account) return null;
  const { ledger } = account;
  const view = { ...given, search: "", account: account.id, ledger };
  const [funds, holds, lines] = await Promise.all([
    get(`accounts/${account.id}/available`, { ledger }),
    get(`accounts/${account.id}/holds`, { ledger, details: true, limit: ROWS, after: view.holds_after }),
    statement(get, account, view),
  ]);
  const unlessZero = (amount) => amount !== "0" && money(amount, ledger);
  const figures = {
    Balance: money(funds.balance, ledger),
    Available: money(funds.available, ledger),
    "Held for debits": unlessZero(account.debits_pending),
    "Expected credits": unlessZero(account.credits_pending),
    "Credit limit": unlessZero(funds.credit_limit),
  };
  const flags = inWords(account.flags.filter((flag) => flag !== "closed"));
  return [
    heading("Account", account.name ?? account.id, account.flags.includes("closed") && badge("Closed", "bad")),
    facts(figures, "tiles"),
    card("Details", facts({ ...described(account), Ledger: ledgerLink(ledger), Code: String(account.code), Flags: flags, "Opened (UTC)": time(account.timestamp) })),
    (holds.length || view.holds_after) && card("Open holds", transferTable(holds), pager("open holds", view, "holds_after", holds.cursor)),
    lines,
  ];
}

async function showTransaction(get, id) {
  const one = await get(`transactions/${id}`, { details: true });
  if (!one) return null;
  const other = (transaction) => transaction && link(label(transaction), { transaction });
  const reversal = one.may_be_reversed ? "Unknown, because rows are lost" : one.reversals && element("div", {}, ...one.reversals.map((id) => element("div", {}, other(id))));
  const hidden = one.partial && element("p", { class: "notice" }, "This transaction has further legs, which you may not read. Whether it was reversed is not shown either.");
  return [
    heading("Transaction", one.name ?? label(one.id), status(one.status)),
    card("Details", facts({ Reason: one.reason && `${inWords([one.reason])}, in leg ${one.refused_leg + 1}`, ...described(one), "Value date": day(one.value_date), Reverses: other(one.reverses), "Reversed by": reversal })),
    one.legs.length && card("Legs", hidden, transferTable(one.legs, one.status === "booked")),
  ];
}

async function showTransfer(get, id, view) {
  const one = inLedger(await get(`transfers/${id}`, { details: true }), view.ledger);
  if (!one) return null;
  const other = (kind, target) => target && target !== "0" && link(label(target), { [kind]: target, ledger: kind === "transfer" && one.ledger });
  const relatives = { Transaction: other("transaction", one.transaction_id), "Ends the hold": other("transfer", one.pending_id), "Ended by": other("transfer", one.ended_by) };
  const own = { Ledger: ledgerLink(one.ledger), Code: String(one.code), Flags: inWords(one.flags), "Value date": day(one.value_date) };
  return [
    heading("Transfer", one.name ?? label(one.id)),
    card("Details", facts({ ...described(one), ...own, ...relatives, "Ended (UTC)": time(one.ended_at) })),
    card("Booking", transferTable([{ ...one, description: "" }])),
  ];
}

async function showOverview(get, view) {
  const accounts = await get("accounts", { details: true, limit: ROWS, ledger: view.ledger, after: view.after });
  const ofLedgers = { Name: ["main", (one) => ledgerLink(one.ledger)], Number: ["labelled", (one) => String(one.ledger)], Currency: ["amount", (one) => one.currency] };
  const ofAccounts = {
    Account: ["main", (one) => element("span", {}, accountLink(one.id, one.name, one.ledger), " ", one.flags.includes("closed") && badge("Closed", "bad"))],
    Description: ["party", (one) => one.description],
    Ledger: ["labelled", (one) => !view.ledger && ledgerLink(one.ledger)],
    Balance: ["amount", (one) => money(one.balance, one.ledger)],
  };
  const list = accounts.length ? table(accounts, ofAccounts) : element("p", { class: "quiet" }, "There are none that you may read.");
  return [
    heading("", view.ledger ? ledgerName(Number(view.ledger)) : "Books"),
    !view.ledger && !view.after && ledgers.size && card("Ledgers", table([...ledgers.values()], ofLedgers)),
    card("Accounts", list, pager("accounts", view, "after", accounts.cursor)),
  ];
}

const KINDS = { account: showAccount, transaction: showTransaction, transfer: showTransfer };

/** Returns the ids that a text can stand for, as they are written in a path. A number may also be a name. */
function idsOf(text) {
  const isId = /^(@.+|\d{1,39}|[\da-f]{8}(-[\da-f]{4}){3}-[\da-f]{12})$/i.test(text) && !(/^\d+$/.test(text) && BigInt(text) >> 128n);
  return (isId ? [text, `@${text}`] : [`@${text}`]).map(encodeURIComponent);
}

/** Lists all records that have a name or an id, or shows the record if there is only one. */
async function search(get, text) {
  const failures = [];
  const find = async (kind, id) => {
    const found = await get(`${kind}s/${id}`, { details: true }).catch((error) => void failures.push({ message: `The ${kind}s cannot be searched: ${error.message}` }));
    return withDuplicates(found).map((record) => ({ kind, ...record }));
  };
  const all = (await Promise.all(idsOf(text).flatMap((id) => Object.keys(KINDS).map((kind) => find(kind, id))))).flat();
  // A transaction's first leg has its id, and is shown with it.
  const found = all.filter((one) => !all.some(({ kind, id }) => kind === "transaction" && one.kind === "transfer" && id === one.transaction_id));
  if (!found.length && !failures.length) return null;
  if (found.length === 1 && !failures.length) return KINDS[found[0].kind](get, found[0].id, {});
  const records = table(found, {
    Record: ["main", (one) => link(element("span", {}, `${one.kind[0].toUpperCase()}${one.kind.slice(1)} `, label(one.id, one.name)), { [one.kind]: one.id, ledger: one.ledger })],
    Description: ["party", (one) => one.description],
    Ledger: ["labelled", (one) => one.ledger && ledgerLink(one.ledger)],
    "Balance or amount": ["amount", (one) => status(one.status) ?? ((one.balance ?? one.amount) && money(one.balance ?? one.amount, one.ledger))],
  });
  return [heading("Search for", text), ...failures.map(problem), found.length && card("Records", records)];
}

/** Returns the nodes of the view that an address describes. */
export async function content(get, view) {
  const kind = Object.keys(KINDS).find((one) => view[one]);
  const text = (kind ? view[kind] : view.search)?.trim();
  if (!text) return showOverview(get, view);
  const found = await (kind ? KINDS[kind](get, idsOf(text)[0], view) : search(get, text));
  return found ?? [heading("", "Nothing found"), element("p", {}, `Nothing that you may read has exactly the name or the id “${text}”.`)];
}
