// A room panel. Open it once as /panel/#token=TOKEN&system=ID&module=ID&servers=HOST:PORT,HOST:PORT

/** @typedef {Record<string, {value: {on?: unknown} | null, age_ms: number} | undefined>} States */
/** @typedef {{location: string, side: string, owner: string | null, reaches_owner: boolean, states?: States}} Status */

const POLL_MS = 2000;
const CALL_MS = 5000;
/** How long the owner may take to answer after a server that could forward to it. */
const HEAD_START_MS = 200;

// A link replaces all settings, so that it cannot send the stored token to another server.
if (new URLSearchParams(location.hash.slice(1)).has("token")) {
  localStorage.setItem("panel", location.hash.slice(1));
  history.replaceState(null, "", location.pathname);
}
addEventListener("hashchange", () => location.reload());
const settings = new URLSearchParams(localStorage.getItem("panel") ?? "");
const servers = new Set([location.host, ...(settings.get("servers")?.split(",") ?? [])]);
const headers = { authorization: `Bearer ${settings.get("token")}` };
const system = settings.get("system");
const query = system ? `?${new URLSearchParams({ system })}` : "";
const moduleId = settings.get("module") ?? "light";
/** When the poll whose state is on the screen began. */
let shownAt = 0;

/** @param {string} id @param {string} text */
function show(id, text) {
  const element = document.getElementById(id);
  // A screen reader would announce the same text again.
  if (element?.textContent !== text) element?.replaceChildren(text);
}

/**
 * Shows the state that the owner reports, even if another server has answered first.
 * @param {Promise<{status: Status}>[]} asked
 */
async function showState(asked) {
  const began = performance.now();
  const reports = asked.map(async (answer) => (await answer).status.states ?? Promise.reject(new Error("not the owner")));
  const states = await Promise.any(reports).catch(() => undefined);
  // A slow poll must not replace the result of a later one.
  if (began < shownAt) return;
  shownAt = began;
  const on = states?.[moduleId]?.value?.on;
  show("state", typeof on === "boolean" ? `The light is ${on ? "on" : "off"}.` : "The light's state is unknown.");
}

/**
 * Asks all servers at once, so that a dead one delays nothing.
 * @returns {Promise<string | undefined>} the owner, or else a server that reaches it
 */
async function findServer() {
  let problem = "No server reaches the owner.";
  const asked = [...servers].map(async (server) => {
    const response = await fetch(`https://${server}/location/status${query}`, { headers, signal: AbortSignal.timeout(POLL_MS) });
    if (response.status === 401) problem = "This panel has no valid token.";
    /** @type {Status} */
    const status = await response.json();
    if (!status.reaches_owner) throw new Error(problem);
    if (status.side !== status.owner) await new Promise((resolve) => setTimeout(resolve, HEAD_START_MS));
    return { server, status };
  });
  if (system) showState(asked);
  const found = await Promise.any(asked).catch(() => undefined);
  show("owner", found ? `Owner of ${found.status.location}: ${found.status.owner ?? "changing"}` : problem);
  return found?.server;
}

/**
 * Sends a call once. Without an answer it may have run, so only the user repeats it.
 * @param {string} method
 * @param {number} clicked when the button was pressed; a call that has waited too long is dropped
 */
async function call(method, clicked) {
  show("result", "…");
  const server = performance.now() - clicked < POLL_MS && (await findServer());
  if (!server) return show("result", "offline: nothing was sent");
  const body = JSON.stringify({ module: moduleId, method, within_ms: CALL_MS });
  try {
    const signal = AbortSignal.timeout(CALL_MS + POLL_MS);
    const response = await fetch(`https://${server}/location/exec`, { method: "POST", headers, body, signal });
    /** @type {{end: string, text: string}} */
    const { end, text } = await response.json();
    show("result", `${end}: ${text}`);
  } catch {
    show("result", "unknown: the call may have run");
  }
  findServer();
}

// One call at a time, so that the light ends as the last button says.
let calls = Promise.resolve();
for (const method of ["on", "off"]) {
  document.getElementById(method)?.addEventListener("click", (event) => (calls = calls.then(() => call(method, event.timeStamp))));
}
findServer();
// Panels that start together would otherwise poll together, and wait for each other.
setTimeout(() => setInterval(findServer, POLL_MS), Math.random() * POLL_MS);

try {
  await navigator.serviceWorker.register("worker.js");
  await navigator.serviceWorker.ready;
  show("cache", "This page is stored on the device.");
} catch (error) {
  show("cache", `This page will not load without the cluster: ${error}`);
}
