// The parts from which the views are built. Users' text enters the page only as text nodes, and amounts are never rounded.

/** The definitions of the ledgers, by their numbers. */
export const ledgers = new Map();

export function element(name, attributes, ...children) {
  const node = ["svg", "path"].includes(name) ? document.createElementNS("http://www.w3.org/2000/svg", name) : document.createElement(name);
  for (const [key, value] of Object.entries(attributes)) if (value || value === 0) node.setAttribute(key, value);
  node.append(...children.filter(Boolean));
  return node;
}

/** Returns the part of the address that stands for a view. */
export const address = (view) => `#${new URLSearchParams(Object.entries(view).filter(([, value]) => value))}`;
export const link = (text, view, attributes = {}) => element("a", { href: address(view), ...attributes }, text);
export const ledgerName = (number) => ledgers.get(number)?.name || `Ledger ${number}`;
export const badge = (text, tone = "") => element("span", { class: `badge ${tone}` }, text);
export const quiet = (text) => element("span", { class: "quiet" }, text);
export const problem = (error) => element("p", { role: "alert", class: "problem" }, error.message);

export const iso = (nanoseconds) => new Date(Number(BigInt(nanoseconds) / 1_000_000n)).toISOString();
export const day = (nanoseconds) => nanoseconds && element("time", {}, iso(nanoseconds).slice(0, 10));
export const time = (nanoseconds) => nanoseconds && element("time", {}, iso(nanoseconds).slice(0, 19).replace("T", " "));

/** Returns an amount in the unit of its ledger. With `isSigned`, a positive one has a plus sign. */
export function money(amount, ledger, isSigned = false) {
  const [{ scale, currency }, value] = [ledgers.get(ledger) ?? { scale: 0, currency: "" }, BigInt(amount)];
  const [size, unit] = [value < 0n ? -value : value, 10n ** BigInt(scale)];
  const fraction = scale ? `.${String(size % unit).padStart(scale, "0")}` : "";
  const sign = value < 0n ? "−" : isSigned && value > 0n ? "+" : "";
  const text = `${sign}${(size / unit).toLocaleString("en")}${fraction} ${currency}`.trim();
  // Only an amount that is too long for a phone may be broken, after its commas.
  const isLong = text.length > 20;
  const parts = isLong ? text.split(/(?<=,)/).flatMap((part) => [part, element("wbr", {})]) : [text];
  return element("span", { class: `money ${isLong ? "long" : ""} ${sign === "+" ? "gain" : ""}`, dir: "ltr" }, ...parts);
}

export function heading(kind, name, ...badges) {
  const title = element("h1", { tabindex: -1 }, kind && quiet(`${kind} `), element("bdi", {}, name));
  return element("div", { class: "heading" }, title, ...badges);
}

/** Returns a list of the values that are given. In the style `tiles`, they stand out. */
export function facts(values, style = "facts") {
  const given = Object.entries(values).filter(([, value]) => value);
  return element("dl", { class: style }, ...given.map(([name, value]) => element("div", {}, element("dt", {}, name), element("dd", {}, value))));
}

export const card = (title, ...content) => element("section", { class: "card", "aria-label": title }, element("h2", {}, title), ...content);

/**
 * Returns a table. `columns` maps each column's title to its style and to the function that gives its cell. A column
 * without any cell is left out. On a phone, the style `main` leads a row, and `amount` stands at its right edge.
 */
export function table(rows, columns) {
  if (!rows.length) return element("p", { class: "quiet" }, "There are none.");
  const all = Object.entries(columns).map(([title, [style, cell]]) => ({ title, style, cells: rows.map(cell) }));
  const used = all.filter(({ cells }) => cells.some(Boolean));
  const head = element("tr", {}, ...used.map(({ title, style }) => element("th", { class: style, scope: "col" }, title)));
  const line = (row, at) => element("tr", { "data-key": row.id }, ...used.map(({ title, style, cells }) => element("td", { class: style, "data-label": title }, cells[at])));
  return element("table", { tabindex: -1 }, element("thead", {}, head), element("tbody", {}, ...rows.map(line)));
}

/** Returns the links to the first and the next page of a list, whose cursor is the member `key` of the view. */
export function pager(title, view, key, cursor) {
  const to = (text, after) => link(text, { ...view, [key]: after }, { class: "button" });
  return (view[key] || cursor) && element("nav", { "aria-label": `Pages: ${title}` }, view[key] && to("First page"), cursor && to("Next page", cursor));
}
