// The FIX sessions of the service.

import { badge, html, placeholder, table } from "./dom.js";
import { count } from "./format.js";

/** @typedef {import("./dom.js").Child} Child */

/**
 * @typedef {object} FixSession
 * @property {string} identity
 * @property {boolean} logged_on
 * @property {{since: string, by: string} | null} suspended
 * @property {boolean} unreconciled
 * @property {number} next_inbound
 * @property {number} next_outbound
 * @property {number} backlog
 */

/**
 * The first sessions in alphabetical order, as the serving node knows them.
 * @typedef {object} FixPage
 * @property {FixSession[]} sessions
 * @property {number} more
 * @property {number} omitted
 * @property {string | null} stale Why the node may lack committed entries.
 */

/**
 * @param {FixSession} session
 * @returns {Child[]}
 */
function stateCell({ logged_on: loggedOn, suspended }) {
  if (suspended) return [badge("warning", "suspended"), html("small", {}, `by ${suspended.by} at ${suspended.since}`)];
  return [loggedOn ? badge("good", "logged on") : html("span", { class: "muted" }, "logged out")];
}

/**
 * @param {FixPage} page
 * @returns {Child[]}
 */
export function fixView({ sessions, more, omitted, stale }) {
  const rows = sessions.map((session) => ({
    id: `fix-${session.identity}`,
    cells: [
      [html("strong", {}, session.identity)],
      [...stateCell(session), session.unreconciled === true && badge("warning", "unreconciled")],
      [count(session.next_inbound)],
      [count(session.next_outbound)],
      [count(session.backlog)],
    ],
  }));
  const columns = ["Counterparty", "State", "Next inbound", "Next outbound", "Backlog"];
  return [
    stale !== null && placeholder(`This list may be stale: ${stale}.`),
    rows.length > 0 ? table(columns, rows) : placeholder("No counterparty has logged on yet."),
    more + omitted > 0 && placeholder(`And ${count(more + omitted)} more.`),
  ];
}
