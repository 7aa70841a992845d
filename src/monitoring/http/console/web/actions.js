// The operator's actions. Each returns the dialog that confirms it, sends admin commands, and waits for their effect.

import { Unauthorized, Unreachable, command } from "./api.js";
import { PRIORITIES, bytes, count, priority } from "./format.js";

/** @typedef {import("./api.js").State} State */
/** @typedef {import("./api.js").Member} Member */
/** @typedef {import("./dialog.js").Dialog} Dialog */
/** @typedef {import("./dialog.js").Field} Field */
/** @typedef {(state: State, target: string) => Dialog} Action */

const PORT_MAX = 65_535;
const POLL_MS = 200;
const WAIT_S = 15;
const SNAPSHOT_WAIT_S = 60;
const RECOVERY_WAIT_S = 120;

/**
 * Polls until `check` returns a truthy value. The node may be unreachable meanwhile.
 * @template T
 * @param {string} unfinished The start of the message after a timeout.
 * @param {() => Promise<T | false | null>} check
 * @param {number} seconds
 * @returns {Promise<T>}
 */
export async function until(unfinished, check, seconds = WAIT_S) {
  for (const deadline = performance.now() + seconds * 1000; performance.now() < deadline;) {
    try {
      const result = await check();
      if (result) return result;
    } catch (error) {
      if (!(error instanceof Unreachable)) throw error;
    }
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
  }
  throw new Error(`${unfinished} after ${seconds} s. The action may still take effect; watch the timeline.`);
}

/**
 * @param {State} state
 * @param {string} target
 * @returns {Member}
 */
function memberOf(state, target) {
  const member = state.members.find(({ node }) => String(node) === target);
  if (!member) throw new Error(`Node ${target} is no longer a member.`);
  return member;
}

/**
 * Sends a command that changes the member list to the leader, and waits until the change is committed.
 * @param {string} line
 * @param {(node: number) => Promise<boolean>} hasEffect Decides if the leader cannot say.
 * @returns {Promise<number>} The member's id.
 */
export async function commitChange(line, hasEffect) {
  const { number, node } = await command(`lead ${line}`);
  await until("The change is not committed", async () => {
    const list = await command("lead members").catch((error) => {
      if (error instanceof Unauthorized) throw error;
      return null;
    });
    if (list?.change.number === number) {
      if (list.change.state === "refused") throw new Error(list.change.why);
      return list.change.state === "done";
    }
    // The leader has changed, or has removed the serving node, so that node's own view is the result.
    return hasEffect(node);
  });
  return node;
}

/**
 * @param {Record<string, unknown>} change The argument of the admin command `member`.
 * @returns {Promise<number>} The member's id.
 */
function changeMember(change) {
  const argument = JSON.stringify({ ...change, wait_ms: (WAIT_S - 3) * 1000 });
  return commitChange(`member ${argument}`, async (node) => {
    /** @type {{node: number, role: string, priority: number, solo: boolean}[]} */
    const members = (await command("members")).members;
    const member = members.find((listed) => listed.node === node);
    /** @type {Record<string, boolean>} */
    const effects = {
      add: member?.role === "observer",
      promote: member?.role === "voter",
      remove: member?.role === "removed",
      priority: member?.priority === change.priority,
      solo: member?.solo === change.may,
    };
    return effects[String(change.do)];
  });
}

/**
 * Asks the leader for a change of ownership, and waits for it.
 * @param {string} what
 * @param {string} id
 * @param {(owner: import("./api.js").Location["in_charge"]) => boolean} isDone
 * @returns {Promise<void>}
 */
async function changeLocation(what, id, isDone) {
  const find = async () => {
    const { record } = await command(`locations location ${id}`);
    if (!record) throw new Error(`The location ${id} no longer exists.`);
    return record;
  };
  const order = crypto.getRandomValues(new Uint32Array(1))[0] + 1;
  await command(
    `lead location ${JSON.stringify({ do: what, kind: "location", id, after: (await find()).entry, order })}`,
  );
  await until("The request was accepted but has not completed", async () => isDone((await find()).in_charge));
}

/**
 * @param {number} current
 * @returns {Field}
 */
function priorityField(current) {
  const values = new Set([...PRIORITIES.keys(), current]);
  return {
    name: "priority",
    label: "Priority",
    value: String(current),
    options: [...values].map((value) => [String(value), priority(value)]),
  };
}

/**
 * Repeats an admin command until the node answers it with the plan of a forced recovery.
 * @param {string} line
 * @returns {Promise<any>}
 */
export function awaitPlan(line) {
  return until("There is no plan", async () => {
    const answer = await command(line);
    return !answer.waits && answer;
  });
}

/**
 * Confirms the plan of a forced recovery, and waits for its result.
 * @param {string} plan
 * @returns {Promise<string>} The new generation.
 */
export async function runRecovery(plan) {
  await command(`recover confirm ${plan}`);
  const finished = async () => {
    const result = await command("recover result");
    if (result.state === "failed") throw new Error(result.why);
    return result.state === "done" && result;
  };
  return (await until("The recovery has not finished", finished, RECOVERY_WAIT_S)).opened;
}

/**
 * The second step of a forced recovery.
 * @param {{plan: string, name: string, text: string}} plan
 * @returns {Dialog}
 */
function confirmRecovery({ plan, name, text }) {
  return {
    title: `Continue on ${name} without the others?`,
    text: "This starts a new generation and cannot be undone. The missing nodes must stay down, or cut off from clients.",
    report: text,
    fields: [{ name: "name", label: `Type ${name} to confirm`, attributes: { required: true } }],
    confirm: "Continue alone",
    dangerous: true,
    async run(values) {
      if (values.name !== name) throw new Error(`Type ${name} to confirm.`);
      const opened = await runRecovery(plan);
      return `${name} continues in generation ${opened}. Promote the other nodes when they return. If one has diverged, choose Rejoin in its own console first.`;
    },
  };
}

/**
 * @param {string} shown The durability that the operator sees, as `leader/followers`.
 * @param {string} warning
 * @returns {Dialog}
 */
function durabilityDialog(shown, warning) {
  /** @type {[string, string][]} */
  const options = [
    ["disk", "disk"],
    ["memory", "memory"],
  ];
  const levels = shown.split("/");
  return {
    title: "Set durability",
    text: `${warning}Choose where an entry is stored before it commits. Lowering a level needs the role unsafe, because a power failure can then lose more acknowledged commands.`,
    fields: [
      { name: "leader", label: "Leader", value: levels[0], options },
      { name: "follower", label: "Followers", value: levels[1], options },
    ],
    confirm: "Set durability",
    async run({ leader, follower }) {
      const { durability } = await command("lead status");
      const current = `${durability.leader}/${durability.follower}`;
      if (current !== shown) {
        return durabilityDialog(current, `Nothing was set, because the durability has meanwhile changed to ${current}. `);
      }
      const wanted = `${leader}/${follower}`;
      await command(`lead set durability ${wanted}`);
      await until(
        "The durability is unchanged",
        async () => (await command("status")).controls.durability.value === wanted,
      );
      return `The durability is ${wanted}.`;
    },
  };
}

/** @type {Record<string, Action>} */
export const ACTIONS = {
  transfer(state, target) {
    const { node, name } = memberOf(state, target);
    return {
      title: `Transfer leadership to ${name}?`,
      text: "Commands pause briefly while the leader hands over. Client sessions stay open.",
      confirm: "Transfer leadership",
      async run() {
        await command(`lead transfer ${node}`);
        await until(`${name} is not the leader`, async () => {
          if ((await command("status")).leader === node) return true;
          // During the transfer there may be no leader to ask.
          const seen = await command("lead status").catch(() => null);
          if (!seen || seen.handing_to !== null || [null, node].includes(seen.leader)) return false;
          throw new Error(`${name} did not become the leader: ${seen.last_transfer ?? "see the timeline"}.`);
        });
        return `${name} is the leader.`;
      },
    };
  },

  priority(state, target) {
    const member = memberOf(state, target);
    return {
      title: `Set the priority of ${member.name}`,
      text: "Elections prefer the highest priority. A node set to never does not lead, and hands over if it leads now.",
      fields: [priorityField(member.priority)],
      confirm: "Set priority",
      async run(values) {
        await changeMember({ do: "priority", node: member.node, priority: Number(values.priority) });
        return `The priority of ${member.name} is ${priority(Number(values.priority))}.`;
      },
    };
  },

  durability: ({ status: { durability } }) => durabilityDialog(`${durability.leader}/${durability.follower}`, ""),

  solo(state, target) {
    const { node, name, solo } = memberOf(state, target);
    const wait = {
      name: "after",
      label: "Seconds to wait",
      value: "5",
      attributes: { type: "number", min: 1, max: 600, required: true },
    };
    return {
      title: solo ? `Stop allowing ${name} to continue alone?` : `Allow ${name} to continue alone?`,
      text: solo
        ? "The cluster will need both voters to commit."
        : `${name} becomes the designated primary. It continues in a new generation when the other voter is unreachable.`,
      fields: solo ? [] : [wait],
      confirm: solo ? "Revoke solo" : "Allow solo",
      async run({ after }) {
        await changeMember({ do: "solo", node, may: !solo, after_s: solo ? undefined : Number(after) });
        return solo ? `${name} no longer continues alone.` : `${name} may continue alone.`;
      },
    };
  },

  recover({ status: { name } }) {
    return {
      title: `Allow ${name} to operate solo`,
      text: "Use this only if the missing voters are gone for good: commands that only they hold are lost. It needs the role unsafe. Nothing changes until you confirm the plan.",
      fields: [
        {
          name: "overwrite",
          label: "If another node may have a newer log",
          options: [
            ["", "Refuse"],
            ["yes", "Overwrite its history"],
          ],
        },
      ],
      confirm: "Show the plan",
      async run({ overwrite }) {
        const line = `recover plan ${JSON.stringify({ required: 1, overwrite: overwrite !== "" })}`;
        return confirmRecovery(await awaitPlan(line));
      },
    };
  },

  rejoin({ status: { name, histories } }) {
    const forks = histories.since_fork.map((fork) => `Since the fork, ${fork}.`).join("\n");
    return {
      title: `Make ${name} rejoin the cluster?`,
      text: "The node gives up the entries that the leader lacks, even acknowledged ones, or its whole log if it cannot tell which those are. It keeps a copy in quarantine/. This needs the role unsafe.",
      report: [forks || "The logs could not be compared.", histories.superseded ?? ""].join("\n").trim(),
      fields: [{ name: "name", label: `Type ${name} to confirm`, attributes: { required: true } }],
      confirm: "Discard and rejoin",
      dangerous: true,
      async run(values) {
        if (values.name !== name) throw new Error(`Type ${name} to confirm.`);
        await command("recover discard");
        const follows = async () => {
          const { is_apart: isApart, leader } = await command("recover surplus");
          return !isApart && leader !== null;
        };
        await until(`${name} does not follow the leader`, follows, RECOVERY_WAIT_S);
        return `${name} follows the leader. The timeline shows what it has discarded.`;
      },
    };
  },

  add({ status: { sites } }) {
    /** @type {Field} */
    const siteField = {
      name: "site",
      label: "Site",
      hint: "A member of a standby site votes whenever its site is active, and needs no promotion",
      options: [
        ["", "That of a removed member, or else the active site"],
        ...sites.map(({ name }) => /** @type {[string, string]} */ ([name, name])),
      ],
    };
    const address = { pattern: ".+:[0-9]{1,5}", title: "HOST:PORT", placeholder: "HOST:PORT" };
    return {
      title: "Add a member",
      text: "The node joins as an observer and catches up when you start it. Then promote it to a voter.",
      fields: [
        { name: "name", label: "Name", hint: "Default: node- and the lowest unused id" },
        { name: "data", label: "Data address", attributes: { ...address, required: true } },
        {
          name: "control",
          label: "Control address",
          hint: "Default: the port after the data port",
          attributes: address,
        },
        { name: "catch_up", label: "Catch-up address", hint: "Default: the control address", attributes: address },
        ...(sites.length > 0 ? [siteField] : []),
      ],
      confirm: "Add member",
      async run({ name, data, site, ...given }) {
        const control = given.control || data.replace(/\d+$/, (port) => String(Number(port) + 1));
        for (const address of [data, control, given.catch_up || control]) {
          const port = Number(address.split(":").at(-1));
          if (!(port >= 1 && port <= PORT_MAX)) throw new Error(`The port of ${address} must be from 1 to ${PORT_MAX}.`);
        }
        const node = await changeMember({
          do: "add",
          name: name || undefined,
          site: site || undefined,
          data,
          control,
          catch_up: given.catch_up || control,
        });
        return `Node ${node} was added as an observer.`;
      },
    };
  },

  promote(state, target) {
    const { node, name } = memberOf(state, target);
    return {
      title: `Promote ${name} to a voter?`,
      text: "The node must be running and have all committed entries. It then counts towards the quorum.",
      fields: [priorityField(1)],
      confirm: "Promote",
      async run(values) {
        await changeMember({ do: "promote", node, priority: Number(values.priority) });
        return `${name} is a voter.`;
      },
    };
  },

  remove(state, target) {
    const { node, name } = memberOf(state, target);
    return {
      title: `Remove ${name} from the cluster?`,
      text: "The node stops receiving the log, and you should then stop it. If it leads, it hands over first.",
      confirm: "Remove member",
      dangerous: true,
      async run() {
        const { leader, keys } = await command("status");
        if (leader === node) {
          if (!keys.certificate_until) {
            throw new Error(
              "Without certificates, this node cannot pass the removal to the next leader. " +
                "Transfer the leadership, and then use the new leader's console.",
            );
          }
          await command("lead step-down");
          await until(`${name} still leads`, async () => ![null, node].includes((await command("status")).leader));
        }
        await changeMember({ do: "remove", node });
        return `${name} was removed.`;
      },
    };
  },

  snapshot({ status: { name } }) {
    return {
      title: `Take a snapshot on ${name}?`,
      text: "The node writes its state to disk in the background. Commands continue.",
      confirm: "Take snapshot",
      async run() {
        const { request } = await command("snapshot");
        const answered = async () => {
          const { snapshot } = await command("status");
          return snapshot.answered >= request && snapshot;
        };
        const { newest, failure } = await until("The snapshot is not finished", answered, SNAPSHOT_WAIT_S);
        if (failure || !newest) throw new Error(`No snapshot was taken: ${failure ?? "nothing is committed yet"}`);
        return `Snapshot taken at entry ${count(newest.sequence)}: ${bytes(newest.bytes)}.`;
      },
    };
  },

  takeOver: (_, id) => ({
    title: `Take over ${id}?`,
    text: "The cluster runs the location's modules instead of its edge.",
    fields: [
      {
        name: "what",
        label: "When",
        hint: "Taking over at once is for an unreachable edge. Devices without a guard may then be driven by both sides.",
        options: [
          ["take-over", "After the edge hands over or times out"],
          ["void", "At once"],
        ],
      },
    ],
    confirm: "Take over",
    async run({ what }) {
      await changeLocation(what, id, ({ who }) => who === "group");
      return `The cluster owns ${id}.`;
    },
  }),

  restore: (_, id) => ({
    title: `Restore ${id} to its edge?`,
    text: "The cluster stops the location's modules, and the edge starts them. The edge must be connected, and have the recorded commit.",
    confirm: "Restore",
    async run() {
      await changeLocation("restore", id, ({ who }) => who === "edge");
      return `The edge owns ${id}.`;
    },
  }),

  acknowledge: (_, id) => ({
    title: `Acknowledge the incidents of ${id}?`,
    text: "The edge and the cluster both ran this location at the same time. Review what each did before you close the incidents.",
    confirm: "Acknowledge",
    async run() {
      await changeLocation("ack", id, ({ incidents }) => incidents === 0);
      return `${id} has no open incidents.`;
    },
  }),
};
