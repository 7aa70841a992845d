// Requests to the node, and the login. The secret stays in this tab's session storage and travels in a header.
// There is no cookie, so a request from another site carries no credentials.

/**
 * @typedef {object} Operator
 * @property {string} name
 * @property {"view" | "operate" | "unsafe"} role
 */

/**
 * The keys of `status` that the console shows.
 * @typedef {object} Status
 * @property {number} node
 * @property {string} name
 * @property {string} group_name
 * @property {string} service
 * @property {number | null} leader
 * @property {boolean} quorum
 * @property {string} generation
 * @property {{split_brain: number | null, rival: number | null, superseded: string | null, incomplete: string | null, next: string | null, since_fork: string[], can_rejoin: boolean, can_restart: boolean}} histories
 * @property {number} term
 * @property {string} since
 * @property {number} sequence
 * @property {{leader: string, follower: string}} durability
 * @property {{state: string, feature_level: number, newest_level: number}} upgrade
 * @property {Site[]} sites
 */

/**
 * @typedef {object} Site
 * @property {string} name
 * @property {"active" | "activating" | "deactivating" | "standby"} state
 * @property {number[]} members
 * @property {number[]} voters
 * @property {number[]} current The members that vote while the site is active, and are up to date.
 * @property {number[]} reachable
 * @property {number[]} other_history
 * @property {boolean} ready
 * @property {number | null} lag_entries
 * @property {number | null} lag_seconds
 */

/**
 * @typedef {object} Member
 * @property {number} node
 * @property {string} name
 * @property {boolean} voter
 * @property {number} priority
 * @property {boolean} solo
 * @property {string} [address]
 * @property {string | null} role
 * @property {boolean} reachable
 * @property {number | null} lag_bytes
 * @property {string | null} transport
 * @property {string | null} version
 * @property {{ build?: Record<"running" | "version" | "staged" | "declined", string | null> } | null} [restart]
 * @property {number | null} subscribers
 * @property {string[]} problems
 */

/**
 * @typedef {object} Histogram
 * @property {number[]} bounds_ns The upper bound of each bucket but the last, which has none.
 * @property {number[]} counts
 */

/**
 * Totals since the start of the serving node, and of the leader.
 * @typedef {object} Load
 * @property {string} started
 * @property {number} clock_ns
 * @property {number} commands
 * @property {string | null} leader_started
 * @property {Histogram | null} latency The leader's commit latency.
 */

/**
 * @typedef {object} NodeEvent
 * @property {string} time
 * @property {string} code
 * @property {string} text
 * @property {"info" | "warning" | "error"} [severity]
 * @property {Record<string, unknown>} [details]
 */

/**
 * @typedef {object} Edge
 * @property {boolean} connected
 * @property {number | null} copy_lag_bytes
 * @property {{ready: boolean, checked_out: string | null, running: string[], problem: string | null} | null} code
 */

/**
 * @typedef {object} Location
 * @property {string} id
 * @property {string} name
 * @property {string} description
 * @property {boolean} failover
 * @property {boolean} held
 * @property {string} profile
 * @property {number} timeout_ms
 * @property {string} commit
 * @property {Edge | null} edge
 * @property {{who: string, since: string, by: string, incidents: number}} in_charge
 * @property {{side: string, began: string, until: string, state: string, tasks: number}[] | null} [spans]
 */

/**
 * `events` and `locations` are present after a login. Each is a string if the node cannot read it.
 * @typedef {object} State
 * @property {Operator} [operator]
 * @property {Status} status
 * @property {Member[]} members
 * @property {Load} load
 * @property {Record<"timers_waiting_ms" | "holds_calls" | "calls_held", number | null>} waits The leader's counters.
 * @property {import("./streams.js").Output} [output] Present after a login.
 * @property {import("./fix.js").FixPage | null} [fix] Present after a login, if the service accepts FIX sessions.
 * @property {NodeEvent[] | string} [events] Newest first.
 * @property {Location[] | string} [locations]
 */

const API = new URL("api/", import.meta.url);
/** A proxy may serve several clusters under one origin, and each has its own secrets. */
const SECRET_KEY = `quorate-secret ${API.pathname}`;
const TIMEOUT_MS = 10_000;

/** The node did not answer, so a command may or may not have run. */
export class Unreachable extends Error {}

/** The node does not accept the secret. */
export class Unauthorized extends Error {}

/**
 * @param {string} path
 * @param {object} [body]
 * @param {string | null} secret
 * @returns {Promise<any>} The node's JSON answer.
 */
async function request(path, body, secret = sessionStorage.getItem(SECRET_KEY)) {
  const headers = new Headers(body && { "Content-Type": "application/json" });
  if (secret) headers.set("Authorization", `Bearer ${secret}`);
  const options = { method: body ? "POST" : "GET", headers, body: body && JSON.stringify(body) };
  let response, text;
  try {
    response = await fetch(`${API}${path}`, { ...options, signal: AbortSignal.timeout(TIMEOUT_MS) });
    text = await response.text();
  } catch {
    throw new Unreachable("The node did not answer.");
  }
  const answer = response.headers.get("Content-Type")?.includes("json") ? JSON.parse(text) : { error: text };
  if (response.status === 401) throw new Unauthorized(answer.error);
  if (response.status >= 500) throw new Unreachable(answer.error);
  if (typeof answer.error === "string") throw new Error(answer.error);
  return answer;
}

/** @type {() => Promise<State>} */
export const fetchState = () => request("state");

/**
 * Sends an admin command. With the prefix `lead `, the leader runs it. A refusal is thrown.
 * @type {(line: string) => Promise<any>}
 */
export const command = (line) => request("command", { line });

/**
 * @param {string} secret
 * @returns {Promise<Operator>}
 */
export async function logIn(secret) {
  if (!isSecureContext) throw new Error("A login needs HTTPS, or a connection to localhost. The secret was not sent.");
  if (!/^[!-~]+$/.test(secret)) throw new Error("This is not an operator's secret.");
  const operator = await request("login", {}, secret);
  sessionStorage.setItem(SECRET_KEY, secret);
  return operator;
}

/** @type {() => void} */
export const logOut = () => sessionStorage.removeItem(SECRET_KEY);
