// The actions on sites: switch, take-over and rejoin. Each shows its plan before it changes anything.

import { awaitPlan, commitChange, runRecovery, until } from "./actions.js";
import { Unauthorized, command } from "./api.js";
import { nameOf } from "./group.js";
import { lagOf } from "./sites.js";

/** @typedef {import("./api.js").Site} Site */
/** @typedef {import("./api.js").State} State */
/** @typedef {import("./dialog.js").Dialog} Dialog */

/**
 * The answer to `recover take-over`.
 * @typedef {object} Plan
 * @property {string} plan The token that confirms it.
 * @property {number} node
 * @property {string} name
 * @property {number} entry
 * @property {string} written
 * @property {{node: number, name: string, answers: boolean, rejoins: boolean}[]} members
 * @property {string[]} since_fork
 */

const WAIT_S = 60;

/**
 * @param {State} state
 * @param {string} name
 * @returns {Site}
 */
function siteOf({ status }, name) {
  const site = status.sites.find((listed) => listed.name === name);
  if (!site) throw new Error(`The site ${name} no longer exists.`);
  return site;
}

/** @type {(state: State, nodes: number[]) => string} */
const names = (state, nodes) => nodes.map((node) => nameOf(state, node)).join(", ") || "none";

/**
 * A plan as lines of a label and a text.
 * @param {string[][]} rows
 * @returns {string}
 */
function report(rows) {
  const width = Math.max(...rows.map(([label]) => label.length)) + 2;
  return rows.map(([label, text]) => label.padEnd(width) + text).join("\n");
}

/**
 * Whether the serving node sees the site as `wanted`.
 * @param {string} name
 * @param {(site: Site) => boolean} wanted
 * @returns {Promise<boolean>}
 */
async function siteIs(name, wanted) {
  /** @type {Site[]} */
  const sites = (await command("sites")).sites;
  return sites.some((site) => site.name === name && wanted(site));
}

/** @type {(site: Site) => boolean} Whether it has all the votes, and each of its members that can vote does. */
const isActive = ({ state, current, voters }) =>
  state === "active" && current.length > 0 && current.every((node) => voters.includes(node));

/** @type {(site: Site) => boolean} */
const hasRejoined = (site) => site.ready && site.other_history.length === 0;

/**
 * A dialog for an action that can lose commands. The operator must type the site's name.
 * @param {string} name
 * @param {Omit<Dialog, "run">} dialog
 * @param {() => Promise<string>} run
 * @returns {Dialog}
 */
function confirmedByName(name, dialog, run) {
  return {
    ...dialog,
    fields: [{ name: "name", label: `Type ${name} to confirm`, attributes: { required: true } }],
    dangerous: true,
    run(values) {
      if (values.name !== name) throw new Error(`Type ${name} to confirm.`);
      return run();
    },
  };
}

/**
 * The second step of a take-over.
 * @param {string} name
 * @param {Plan} plan
 * @returns {Dialog}
 */
function confirmTakeOver(name, plan) {
  const others = plan.members.filter(({ node }) => node !== plan.node);
  const rows = others.map(({ name: member, answers, rejoins }) => {
    if (answers) return [member, rejoins ? "answers; votes once it has caught up" : "answers"];
    return [member, rejoins ? "NO ANSWER, but at this site; its log may be newer" : "no answer"];
  });
  const dialog = {
    title: `Make ${name} the active site, led by ${plan.name}?`,
    text: "This cannot be undone. Make sure that the nodes that do not answer are down.",
    report: report([
      ["kept", `the newest log that answers, up to entry ${plan.entry}`],
      ["lost", "at worst, every command acknowledged since"],
      ["", plan.written],
      ...plan.since_fork.map((fork) => ["also lost", `another history's own commands: ${fork}`]),
      ...rows,
    ]),
    confirm: "Take over",
  };
  return confirmedByName(name, dialog, async () => {
    const opened = await runRecovery(plan.plan);
    const voters = others.filter(({ answers, rejoins }) => answers && rejoins);
    /** @param {Site} site */
    const allVote = (site) => isActive(site) && voters.every(({ node }) => site.voters.includes(node));
    await until(`${name} has taken over, but some of its members do not vote`, () => siteIs(name, allVote), WAIT_S);
    return `${name} is the active site, in generation ${opened}. Rejoin the lost site when it returns.`;
  });
}

/** @type {Record<string, import("./actions.js").Action>} */
export const SITE_ACTIONS = {
  switchSite(state, name) {
    const site = siteOf(state, name);
    const outgoing = state.status.sites.filter((other) => other !== site).flatMap(({ voters }) => voters);
    return {
      title: `Switch to ${name}?`,
      text: "The votes and the leadership move while the cluster serves. Until that is done, commits wait for the link between the sites.",
      report: report([
        ["target", `${site.ready ? "ready" : "NOT READY"}, lag ${lagOf(site)}`],
        ["gain a vote", names(state, site.current)],
        ["lose their vote", names(state, outgoing)],
        ["lost", "nothing; sessions stay open"],
      ]),
      confirm: "Switch",
      async run() {
        await command(`lead site switch ${name}`);
        const switched = async () => {
          // There is no leader during the transfer.
          /** @type {{sites: Site[], checking: string | null, refusal: string | null} | null} */
          const leader = await command("lead sites").catch((error) => {
            if (error instanceof Unauthorized) throw error;
            return null;
          });
          const target = leader?.sites.find((listed) => listed.name === name);
          if (leader?.checking === null && !["active", "activating"].includes(target?.state ?? "")) {
            throw new Error(leader.refusal ?? "The leader changed before the switch began.");
          }
          return siteIs(name, isActive);
        };
        await until(`${name} is not active`, switched, WAIT_S);
        return `${name} is the active site.`;
      },
    };
  },

  takeOverSite: (_, name) => ({
    title: `Take over at ${name}`,
    text: "Use this only if the other site is lost and stays down: commands that have not reached this site are lost. It needs the role unsafe. Nothing changes until you confirm the plan.",
    confirm: "Show the plan",
    run: async () => confirmTakeOver(name, await awaitPlan("recover take-over {}")),
  }),

  rejoinSite(state, name) {
    const site = siteOf(state, name);
    const absent = site.members.filter((node) => !site.reachable.includes(node));
    const dialog = {
      title: `Rejoin ${name}?`,
      text: "Its members discard all entries that the active site lacks, even acknowledged ones, and then follow. It needs the role unsafe.",
      report: report([
        ["discard now", names(state, site.other_history)],
        ["since the fork", state.status.histories.since_fork.join(". ") || "not known"],
        ["when they return", names(state, absent)],
        ["entries", "saved in quarantine/ and reported as Q-1122"],
      ]),
      confirm: "Rejoin",
    };
    return confirmedByName(name, dialog, async () => {
      await commitChange(`site-rejoin ${name}`, () => siteIs(name, hasRejoined));
      await until(`${name} is not ready`, () => siteIs(name, hasRejoined), WAIT_S);
      return `${name} has rejoined as a standby site.`;
    });
  },
};
