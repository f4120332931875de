// Browses the books through the API. The part of the address after # says what is shown.

import { reader, session } from "./books-api.js";
import { address, element, heading, ledgers, problem } from "./books-parts.js";
import { content } from "./books-views.js";

const [main, loading, signOut] = ["main", "#loading", "#sign-out"].map((selector) => document.querySelector(selector));

/** The view on the screen, and the key of its entry in the browser's history. Both are missing while another one loads. */
let shown;
let requests;
/** For each entry of the history that was left, the place at which it was left. */
const places = new Map();

/** Notes the row that has the focus or is at the top, because new rows may have moved it when the visitor returns. */
function place() {
  const rows = [...main.querySelectorAll("tr[data-key]")];
  const isInView = (row) => row.getBoundingClientRect().top >= 0 && row.getBoundingClientRect().top < innerHeight;
  const row = rows.find((one) => one.contains(document.activeElement) && isInView(one)) ?? (scrollY > 0 ? rows.find(isInView) : undefined);
  const section = row?.closest("section").ariaLabel;
  return { scrollY, section, key: row?.dataset.key, top: row?.getBoundingClientRect().top };
}

function returnTo({ scrollY: y, section, key, top }) {
  const row = key && main.querySelector(`[aria-label="${section}"] tr[data-key="${key}"]`);
  scrollTo(0, row ? scrollY + row.getBoundingClientRect().top - top : y);
  (row?.querySelector(".main a") ?? main.querySelector("h1")).focus({ preventScroll: true });
}

/** Moves to the beginning of what is new, coming from the view `before` of the same account. */
function arrive(view, before) {
  const hasOtherPeriod = ["from", "to", "by_value_date", "oldest_first"].some((name) => view[name] !== before?.[name]);
  const list = view.holds_after !== before?.holds_after ? "Open holds" : view.after !== before?.after && !hasOtherPeriod && "Statement";
  const table = before && list && main.querySelector(`[aria-label="${list}"] table`);
  if (table) table.scrollIntoView();
  else if (before) main.querySelector(".period")?.scrollIntoView({ block: "nearest" });
  else scrollTo(0, 0);
  (table || (before && main.querySelector(".period button")) || main.querySelector("input[type=password]") || main.querySelector("h1")).focus({ preventScroll: true });
}

function failure(error) {
  if (error.status !== 401 && !(error.status === 403 && session.token)) {
    return [heading("", "The books cannot be read"), problem(error), element("p", {}, element("a", { href: location.hash || "#all", class: "button" }, "Try again"))];
  }
  const input = element("input", { name: "token", type: "password", required: "required", autocomplete: "off", pattern: "[ -~]+" });
  const refusal = session.token && problem({ message: `This token does not open the books: ${error.message}.` });
  const form = element("form", { class: "card token" }, element("label", {}, "Token", input), element("button", { class: "primary" }, "Read the books"), refusal);
  return [heading("", "The books need a token"), form];
}

async function render() {
  if (shown) places.set(shown.key, place());
  const view = Object.fromEntries(new URLSearchParams(location.hash.slice(1)));
  if (!history.state) history.replaceState(Math.random(), "");
  // The figures of another record, or those from before a search, must not pass for the answer.
  const before = view.account && view.account === shown?.account ? shown.view : undefined;
  if (!before) main.replaceChildren();
  requests?.abort();
  const { signal } = (requests = new AbortController());
  [shown, main.ariaBusy, loading.textContent, signOut.hidden] = [undefined, true, "Loading…", !session.token];
  let nodes;
  try {
    const get = reader(signal);
    const defined = await get("ledgers");
    ledgers.clear();
    for (const one of defined) ledgers.set(one.ledger, one);
    nodes = await content(get, view);
  } catch (error) {
    nodes = failure(error);
  }
  if (signal.aborted) return;
  main.replaceChildren(...nodes.filter(Boolean));
  [main.ariaBusy, loading.textContent] = [false, ""];
  document.title = `${main.querySelector("h1").textContent} · Quorate books`;
  shown = { key: history.state, view, account: main.querySelector("[name=account]")?.value };
  if (places.has(shown.key)) returnTo(places.get(shown.key));
  else arrive(view, before);
}

/** Shows a view, and reads it again if it is already shown. */
function go(hash) {
  if (hash !== location.hash) return void (location.hash = hash);
  shown = undefined;
  places.delete(history.state);
  render();
}

function useToken(token) {
  session.token = token;
  go(location.hash);
}

addEventListener("submit", (event) => {
  event.preventDefault();
  const { token, ...view } = Object.fromEntries(new FormData(event.target));
  if (token) useToken(token.trim());
  else go(address(view));
});
addEventListener("click", (event) => {
  if (event.target.closest("a")?.hash !== (location.hash || "#all") || event.ctrlKey || event.metaKey || event.shiftKey) return;
  event.preventDefault();
  go(location.hash);
});
signOut.addEventListener("click", () => useToken(""));
addEventListener("hashchange", render);
history.scrollRestoration = "manual";
render();
