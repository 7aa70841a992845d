// Enters orders into the example `payments`. Its 64-bit integers stay strings, which lose no digit.

import { Session, follow } from "./gateway.js";

/** @typedef {{from: string, to: string, amount: string}} Transferred */

const ROWS_MAX = 100;

// A real page gets its tokens from its own server, after a login. The demo puts them after the # of the page's address.
const settings = new URLSearchParams(location.hash.slice(1));
const gateway = settings.get("gateway") ?? "";
const session = new Session(gateway, settings.get("token") ?? "");

const orders = /** @type {HTMLFieldSetElement} */ (document.getElementById("orders"));
const result = /** @type {HTMLElement} */ (document.getElementById("result"));
const connection = /** @type {HTMLElement} */ (document.getElementById("connection"));
const transfers = /** @type {HTMLTableSectionElement} */ (document.getElementById("transfers"));

/**
 * @param {import("./gateway.js").Result} outcome
 * @returns {string}
 */
function describe({ value, problem }) {
  if (!problem) return `Done. The balance is ${value}.`;
  if (problem.code === "rejected") return `Rejected: ${JSON.stringify(problem.error)}`;
  if (problem.action === "correct") return `Not sent: ${problem.detail}`;
  if (problem.action === "continue") return problem.detail;
  return `The order may have been applied, so check before you repeat it: ${problem.detail}`;
}

/**
 * @param {string} id The form.
 * @param {string} variant The command, whose fields the form has.
 */
function submitAs(id, variant) {
  const form = /** @type {HTMLFormElement} */ (document.getElementById(id));
  form.addEventListener("submit", async (event) => {
    event.preventDefault();
    // FormData leaves out disabled fields, so read them first.
    const command = { [variant]: Object.fromEntries(new FormData(form)) };
    orders.disabled = true;
    result.textContent = "Sending…";
    result.textContent = describe(await session.execute(command));
    orders.disabled = false;
  });
}

/**
 * @param {string} number
 * @param {Transferred} transfer
 */
function showTransfer(number, transfer) {
  const row = transfers.insertRow(0);
  for (const text of [number, transfer.from, transfer.to, transfer.amount]) row.insertCell().textContent = text;
  transfers.rows[ROWS_MAX]?.remove();
}

/** @param {boolean} isConnected */
function showConnection(isConnected) {
  connection.textContent = isConnected ? "Live" : "Reconnecting…";
}

if (settings.has("token")) {
  submitAs("open", "Open");
  submitAs("transfer", "Transfer");
  addEventListener("pagehide", () => session.end());
  orders.disabled = false;
  const problem = await follow(`${gateway}/streams/paid`, settings.get("stream_token") ?? "", showTransfer, showConnection);
  connection.textContent = `Stopped: ${problem.detail}`;
} else {
  result.textContent = "Open the whole address that the demo has printed, including the part after the #.";
}
