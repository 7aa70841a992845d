// Polls the node, draws the page, and starts the actions.

import { ACTIONS } from "./actions.js";
import { Unauthorized, fetchState, logIn, logOut } from "./api.js";
import { drawChart } from "./chart.js";
import { ask } from "./dialog.js";
import { actionButton, badge, byId, html, placeholder, render } from "./dom.js";
import { fixView } from "./fix.js";
import { clock, duration, shortCount } from "./format.js";
import { health, membersView, nameOf, summaryView } from "./group.js";
import { History } from "./history.js";
import { locationsView } from "./locations.js";
import { SITE_ACTIONS } from "./site-actions.js";
import { sitesView, takeOverButton } from "./sites.js";
import { streamsView, subscribersView } from "./streams.js";
import { timelineView } from "./timeline.js";

/** @typedef {import("./dom.js").Tone} Tone */

const REFRESH_MS = 1000;
/** Values are marked as old after this long, although a request may still be answered. */
const STALE_MS = 2500;
const NOTICE_MS = 10_000;

/** @type {Record<string, import("./chart.js").Chart>} */
const CHARTS = {
  rate: {
    title: "Commands a second",
    series: [{ key: "rate", label: "applied", tone: "accent" }],
    format: shortCount,
    least: 10,
  },
  latency: {
    title: "Commit latency",
    series: [
      { key: "p50", label: "median", tone: "accent" },
      { key: "p99", label: "p99", tone: "second" },
    ],
    format: duration,
    least: 10_000,
  },
};

const measurements = new History();
const filter = /** @type {HTMLSelectElement} */ (byId("filter"));
/** @type {import("./api.js").State | null} */
let state = null;
/** @type {{since: number, reason: string} | null} Set while refreshing fails. */
let outage = null;
let answeredAt = Date.now();
/** @type {number | null} The pointer's position in a chart. */
let pointer = null;
/** The number of the newest refresh. Answers to earlier ones are ignored. */
let refreshes = 0;
let noticeTimer = 0;

/** @type {(error: unknown) => string} */
const messageOf = (error) => (error instanceof Error ? error.message : String(error));

/** @type {(tone: Tone, text: string, button?: HTMLElement) => HTMLElement} */
const banner = (tone, text, button) => html("div", { class: `banner ${tone}` }, html("span", {}, text), button);

/**
 * @param {Tone} tone
 * @param {string} text
 * @returns {void}
 */
function notify(tone, text) {
  render(byId("notice"), banner(tone, text));
  clearTimeout(noticeTimer);
  noticeTimer = setTimeout(() => render(byId("notice")), NOTICE_MS);
}

/** @returns {void} */
function drawCharts() {
  for (const [id, chart] of Object.entries(CHARTS)) drawChart(byId(id), chart, measurements.samples, pointer);
}

/**
 * Draws a part of the state that needs a login.
 * @template T
 * @param {string} id
 * @param {T[] | string | undefined} part
 * @param {(part: T[]) => HTMLElement[]} view
 * @returns {void}
 */
function drawPrivate(id, part, view) {
  render(byId(id), ...(Array.isArray(part) ? view(part) : [placeholder(part ?? `Log in to see the ${id}.`)]));
}

/** @returns {void} */
function draw() {
  document.body.classList.toggle("stale", outage !== null);
  if (outage) {
    const advice = "The values below are old. Retrying; you can also open the console of another node.";
    render(
      byId("banners"),
      banner("error", `No data since ${clock(outage.since)} UTC. ${outage.reason} ${state ? advice : ""}`),
    );
  }
  drawCharts();
  if (!state) return;
  const shown = state;
  const { status, operator } = shown;
  /** @type {[Tone, string]} */
  const [tone, condition] = outage ? ["error", "Disconnected"] : health(shown);
  const forks = status.histories.since_fork.map((fork) => ` Since the fork, ${fork}.`).join("");
  const next = status.histories.next ? ` Next: ${status.histories.next}.` : "";
  if (condition === "Removed") {
    render(byId("banners"), banner(tone, `${status.name} is no longer a member. Open the console of another node.`));
  } else if (condition === "Diverged") {
    const text = `${status.name} has another history than the cluster, and serves nothing until it rejoins.${forks}${next}`;
    render(byId("banners"), banner(tone, text, status.histories.can_restart ? actionButton("rejoin", "Rejoin") : undefined));
  } else if (condition === "Split brain") {
    render(byId("banners"), banner(tone, `Two histories of the cluster both accept commands.${forks}${next}`));
  } else if (condition === "Rival history") {
    const text = "Another history has commands that no recovery has given up, and may be the real one.";
    render(byId("banners"), banner(tone, `${text}${forks}${next}`));
  } else if (!outage) {
    const cause = status.histories.incomplete ?? status.histories.superseded;
    const detail = cause ? `The cause: ${cause}.` : "Restart the missing voters if you can.";
    const text = `${status.name} has no quorum, so it accepts no commands. ${detail}${forks}${next}`;
    const solo = status.histories.can_restart ? actionButton("recover", "Allow solo") : undefined;
    const remedy = takeOverButton(status) ?? solo;
    render(byId("banners"), !status.quorum && banner("error", text, remedy));
  }
  document.title = `${condition} · ${status.group_name} · Quorate`;
  render(byId("identity"), badge(tone, condition), html("span", { class: "muted" }, `as seen by ${status.name}`));
  render(
    byId("session"),
    operator && html("span", {}, operator.name, html("span", { class: "muted" }, ` · ${operator.role}`)),
    operator ? actionButton("logout", "Log out") : actionButton("login", "Log in"),
  );
  render(byId("summary"), ...summaryView(shown));
  byId("sites-panel").hidden = shown.status.sites.length === 0;
  render(byId("sites"), sitesView(status, (node) => nameOf(shown, node)));
  render(byId("members"), membersView(shown));
  byId("fix-panel").hidden = !shown.fix;
  render(byId("fix"), ...(shown.fix ? fixView(shown.fix) : []));
  render(byId("streams"), ...streamsView(shown));
  render(byId("subscribers"), ...subscribersView(shown));
  drawPrivate("locations", shown.locations, (locations) => [locationsView(locations)]);
  drawPrivate("timeline", shown.events, (events) => timelineView(events, filter.value, (node) => nameOf(shown, node)));
}

/** @returns {void} */
function forgetLogin() {
  logOut();
  if (!state) return;
  state = { ...state, operator: undefined, events: undefined, locations: undefined, output: undefined, fix: null };
}

/** @returns {Promise<void>} */
async function refresh() {
  const number = (refreshes += 1);
  try {
    const fetched = await fetchState();
    if (number !== refreshes) return;
    [state, outage] = [fetched, null];
    answeredAt = Date.now();
    measurements.add(fetched);
  } catch (error) {
    if (number !== refreshes) return;
    if (error instanceof Unauthorized) {
      forgetLogin();
      notify("warning", `You were logged out: ${error.message}`);
    } else {
      outage = { since: answeredAt, reason: messageOf(error) };
      measurements.addGap();
    }
  }
  draw();
}

/** @returns {void} */
function markIfStale() {
  if (outage || Date.now() - answeredAt < STALE_MS) return;
  outage = { since: answeredAt, reason: "The node has not answered yet." };
  draw();
}

/** @returns {Promise<string | null>} */
function askForLogin() {
  return ask({
    title: "Log in",
    text: "Paste the secret from your .operator file, which quorate operator issue writes. It is kept until you log out or close this tab.",
    fields: [{ name: "secret", label: "Secret", attributes: { type: "password", required: true } }],
    confirm: "Log in",
    async run({ secret }) {
      const { name, role } = await logIn(secret);
      await refresh();
      return `Logged in as ${name}, with the role ${role}.`;
    },
  });
}

/**
 * @param {string} name
 * @param {string} target
 * @returns {Promise<string | null>} The result, or null if the user cancelled.
 */
async function act(name, target) {
  if (name === "logout") {
    forgetLogin();
    return "Logged out.";
  }
  if (name === "login") return askForLogin();
  if (!state?.operator && !(await askForLogin())) return null;
  return state && ask((ACTIONS[name] ?? SITE_ACTIONS[name])(state, target));
}

/**
 * Logs in with the secret in `#login=SECRET`, as printed by `quorate demo --console`. Browsers never send a fragment.
 * @returns {Promise<void>}
 */
async function logInFromAddress() {
  const secret = /^#login=(.+)/.exec(location.hash)?.[1];
  if (!secret) return;
  history.replaceState(null, "", location.pathname);
  await logIn(secret).catch((error) => notify("error", messageOf(error)));
}

document.addEventListener("click", async ({ target }) => {
  if (!(target instanceof HTMLElement) || !target.dataset.action) return;
  try {
    const result = await act(target.dataset.action, target.dataset.target ?? "");
    if (result) notify("good", result);
  } catch (error) {
    notify("error", messageOf(error));
  }
  await refresh();
});
for (const panel of Object.keys(CHARTS).map(byId)) {
  for (const type of /** @type {const} */ (["pointermove", "pointerleave"])) {
    panel.addEventListener(type, ({ clientX }) => {
      pointer = type === "pointermove" ? clientX - panel.getBoundingClientRect().left : null;
      drawCharts();
    });
  }
}
filter.addEventListener("change", draw);
addEventListener("resize", drawCharts);
addEventListener("hashchange", logInFromAddress);
setInterval(markIfStale, REFRESH_MS / 4);

await logInFromAddress();
for (;;) {
  await refresh();
  await new Promise((resolve) => setTimeout(resolve, REFRESH_MS));
}
