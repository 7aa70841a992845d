// Turns the node's totals into samples for the charts.

/**
 * @typedef {object} Sample
 * @property {number} time
 * @property {number} term
 * @property {number | null} rate Commands a second.
 * @property {number | null} p50 Commit latency in ns.
 * @property {number | null} p99
 */

/** @typedef {import("./api.js").Load} Load */

const KEPT_MS = 5 * 60_000;
/** The samples outlast a reload. A proxy may serve several nodes under one origin. */
const STORAGE_KEY = `quorate-samples ${location.pathname}`;
/** The leader times only some entries, so a quantile covers several readings. */
const LATENCY_READINGS = 5;

/**
 * A quantile of the commits between two readings of a histogram, interpolated within its bucket.
 * @param {import("./api.js").Histogram | null | undefined} before
 * @param {import("./api.js").Histogram | null} after
 * @param {number} fraction
 * @returns {number | null}
 */
function quantile(before, after, fraction) {
  if (!before || !after) return null;
  const counts = after.counts.map((total, index) => total - before.counts[index]);
  let rank = fraction * counts.reduce((sum, count) => sum + count, 0);
  for (const [index, count] of counts.entries()) {
    const low = after.bounds_ns[index - 1] ?? 0;
    if (count > 0 && rank <= count) return low + (((after.bounds_ns[index] ?? low) - low) * rank) / count;
    rank -= count;
  }
  return null;
}

export class History {
  /** @type {Sample[]} Oldest first. */
  samples = JSON.parse(sessionStorage.getItem(STORAGE_KEY) ?? "[]");
  /** @type {Load[]} The last readings of one process, oldest first. */
  #readings = [];

  /**
   * @param {import("./api.js").State} state
   * @returns {void}
   */
  add({ load, status: { term } }) {
    const earlier = this.#readings.filter(({ started }) => started === load.started).slice(-LATENCY_READINGS);
    const last = earlier.at(-1) ?? null;
    if (last && load.clock_ns <= last.clock_ns) return;
    this.#readings = [...earlier, load];
    const before = earlier.find(({ leader_started }) => leader_started === load.leader_started)?.latency;
    this.#push({
      time: Date.now(),
      term,
      rate: last && ((load.commands - last.commands) * 1e9) / (load.clock_ns - last.clock_ns),
      p50: quantile(before, load.latency, 0.5),
      p99: quantile(before, load.latency, 0.99),
    });
  }

  /**
   * Records that the node did not answer.
   * @returns {void}
   */
  addGap() {
    const last = this.samples.at(-1);
    this.#readings = [];
    if (last) this.#push({ time: Date.now(), term: last.term, rate: null, p50: null, p99: null });
  }

  /**
   * @param {Sample} sample
   * @returns {void}
   */
  #push(sample) {
    this.samples = [...this.samples.filter(({ time }) => time < sample.time && time >= sample.time - KEPT_MS), sample];
    sessionStorage.setItem(STORAGE_KEY, JSON.stringify(this.samples));
  }
}
