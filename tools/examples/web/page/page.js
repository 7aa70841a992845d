// Enters orders into the example `payments`. Its 64-bit integers stay strings, which lose no digit.

import { Client, StreamError } from "./quorate-http.js";

/** @typedef {{from: string, to: string, amount: string}} Transferred */
/** @typedef {{Exists?: string, NoAccount?: string, Insufficient?: {available: string}} | "Overflow"} Reject */
/**
 * A real page generates these types from the gateway's /openapi.json.
 * @typedef {{"quorate.Command": object, "quorate.Reply": string, "quorate.Error": Reject, "quorate.Query": string,
 *   "quorate.Answer": string | null, "quorate.Streams": {paid: Transferred}}} Schemas
 */

const ROWS_MAX = 100;
// The second click of a double-click can come after the first one's reply.
const DOUBLE_CLICK_MS = 600;

// A real page gets its token from its own login. The demo puts it after the # of the page's address.
const settings = new URLSearchParams(location.hash.slice(1));
/** @type {Client<Schemas>} */
const client = new Client({ url: settings.get("gateway") ?? "", token: settings.get("token") ?? "" });

const orders = /** @type {HTMLFieldSetElement} */ (document.getElementById("orders"));
const result = /** @type {HTMLElement} */ (document.getElementById("result"));
const connection = /** @type {HTMLElement} */ (document.getElementById("connection"));
const balances = /** @type {HTMLTableSectionElement} */ (document.getElementById("balances"));
const transfers = /** @type {HTMLTableSectionElement} */ (document.getElementById("transfers"));
const accountFields = /** @type {NodeListOf<HTMLInputElement>} */ (orders.querySelectorAll(".account"));

let areBalancesOutdated = false;
let isReadingBalances = false;

/**
 * @param {Reject} reject
 * @returns {string}
 */
function explain(reject) {
  if (reject === "Overflow") return "The receiver's balance would be too large.";
  if (reject.Insufficient) return `The account has only ${reject.Insufficient.available}.`;
  return reject.Exists ? `Account ${reject.Exists} exists already.` : `There is no account ${reject.NoAccount}.`;
}

/**
 * @param {import("./quorate-http.js").Result<string, Reject>} ended
 * @returns {string}
 */
function describe(ended) {
  if (ended.outcome === "ok") return `Done. The balance is ${ended.value}.`;
  const problem = ended.problem;
  if (ended.outcome === "applied") return "Done.";
  if (ended.outcome === "rejected") return `Rejected. ${problem.error ? explain(problem.error) : problem.detail}`;
  if (ended.outcome === "not-sent") return `Not sent: ${problem.detail}`;
  return `The order may have been applied, so check before you repeat it: ${problem.detail}`;
}

/**
 * @param {string} id The form.
 * @param {string} variant The command, whose fields the form has.
 */
function submitAs(id, variant) {
  const form = /** @type {HTMLFormElement} */ (document.getElementById(id));
  const button = /** @type {HTMLButtonElement} */ (form.querySelector("button"));
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    // A disabled button would lose the keyboard's focus.
    if (button.hasAttribute("aria-disabled")) return;
    button.setAttribute("aria-disabled", "true");
    const pause = new Promise((resolve) => setTimeout(resolve, DOUBLE_CLICK_MS));
    result.className = "";
    result.textContent = "Sending…";
    const ended = await client.execute({ [variant]: Object.fromEntries(new FormData(form)) });
    result.className = ["ok", "applied"].includes(ended.outcome) ? "done" : "failed";
    result.textContent = describe(ended);
    showBalances();
    await pause;
    button.removeAttribute("aria-disabled");
  });
}

/**
 * @param {HTMLTableRowElement} row
 * @param {string[]} texts
 */
function fill(row, texts) {
  for (const text of texts) row.insertCell().textContent = text;
}

/** Shows the balances of the accounts in the forms. Calls that overlap share one more round of queries. */
async function showBalances() {
  areBalancesOutdated = true;
  if (isReadingBalances) return;
  isReadingBalances = true;
  while (areBalancesOutdated) {
    areBalancesOutdated = false;
    const accounts = [...new Set(Array.from(accountFields, (field) => field.value))];
    const answers = await Promise.all(accounts.map((account) => client.query(account)));
    balances.replaceChildren();
    answers.forEach((answer, index) => {
      fill(balances.insertRow(), [accounts[index], answer.outcome === "ok" ? (answer.value ?? "No account") : "Unknown"]);
    });
  }
  isReadingBalances = false;
}

/** @param {boolean} isLive */
function showConnection(isLive) {
  connection.textContent = isLive ? "Live" : "Not live. Reconnecting…";
  if (isLive) showBalances();
}

async function showTransfers() {
  try {
    for await (const { number, message } of client.follow("paid", { start: "oldest", onLive: showConnection })) {
      if (message) fill(transfers.insertRow(0), [number, message.from, message.to, message.amount]);
      transfers.rows[ROWS_MAX]?.remove();
      showBalances();
    }
  } catch (error) {
    if (!(error instanceof StreamError)) throw error;
    connection.textContent = `Stopped: ${error.message}`;
  }
}

addEventListener("hashchange", () => location.reload());
if (settings.has("token")) {
  submitAs("open", "Open");
  submitAs("transfer", "Transfer");
  orders.addEventListener("change", showBalances);
  orders.disabled = false;
  showTransfers();
} else {
  result.textContent = "Open the whole address that the demo has printed, including the part after the #.";
}
