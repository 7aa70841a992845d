// A client of quorate-http, for browsers and Node. `npm pack` derives its TypeScript declarations from the comments.

/**
 * What `openapi-typescript` generates as `components["schemas"]`.
 * @typedef {Record<`quorate.${"Command" | "Reply" | "Error" | "Query" | "Answer"}`, unknown> & {"quorate.Streams": object}} Types
 */

/**
 * The gateway's problem document. A proxy's error has the code `proxy`, and a failed connection has `network`.
 * @template [Reason=unknown]
 * @typedef {{code: string, detail: string, action: string, status: number, error?: Reason}} Problem
 */

/**
 * After `unknown`, the command may have been applied. Execute it again with the same `key` to find out.
 * After `applied`, it was applied, but the gateway cannot give its reply.
 * @template Value, Reason
 * @typedef {{outcome: "ok", value: Value}
 *   | {outcome: "rejected" | "not-sent" | "unknown" | "applied", problem: Problem<Reason>}} Result
 */

/**
 * @template Message
 * @typedef {{number: string, position: string, sequence?: string, time?: string, message?: Message, bytes?: string}} StreamEvent
 */

/**
 * @typedef {object} Options
 * @property {string} url The gateway's address.
 * @property {string | ((isRefused: boolean) => string | Promise<string>)} [token] A function is called for each request.
 *   Its argument says that the gateway has refused the last token, so that it should get a new one.
 * @property {number} [patienceMs] How long a command or a query is repeated. The default is a minute.
 * @property {(problem: Problem) => void} [onRetry] Called before each repeat.
 */

const PAUSE_MS = 1000;
const PATIENCE_MS = 60_000;
// Longer than the gateway's own timeout, and than three of a stream's heartbeats.
const SILENCE_MS = 16_000;

/** Ends a stream that cannot continue. */
export class StreamError extends Error {
  /** @param {Problem} problem */
  constructor(problem) {
    super(problem.detail);
    this.problem = problem;
  }
}

/** @template {Types} [Schemas=Types] */
export class Client {
  #options;

  /** @param {Options} options */
  constructor(options) {
    this.#options = options;
  }

  /**
   * Applies a command exactly once, and repeats the request until its outcome is known.
   * @param {Schemas["quorate.Command"]} command
   * @param {{key?: string, deadline?: Date}} [options] The default key is random. Pass your own to repeat a command after a restart.
   * @returns {Promise<Result<Schemas["quorate.Reply"], Schemas["quorate.Error"]> & {key: string}>}
   */
  async execute(command, options = {}) {
    const key = options.key ?? (await randomKey());
    const headers = new Headers({ "Idempotency-Key": key });
    if (options.deadline) headers.set("Quorate-Deadline", String(options.deadline.getTime()));
    // A key of the caller may have been sent before.
    return { ...(await this.#post("/commands", command, headers, options.key !== undefined)), key };
  }

  /**
   * @param {Schemas["quorate.Query"]} query
   * @returns {Promise<Result<Schemas["quorate.Answer"], Schemas["quorate.Error"]>>}
   */
  query(query) {
    return this.#post("/queries", query, new Headers(), false);
  }

  /**
   * Yields a stream's messages without a gap or a repeat, across failed connections and renewed tokens.
   * It ends when `signal` aborts, and throws a `StreamError` if it cannot continue.
   * @template {string} Name
   * @param {Name} name
   * @param {{start?: string, signal?: AbortSignal, onLive?: (isLive: boolean) => void}} [options]
   *   `start` is `new`, `oldest`, a message's number, or the `position` after which to continue.
   * @returns {AsyncGenerator<StreamEvent<Name extends keyof Schemas["quorate.Streams"] ? Schemas["quorate.Streams"][Name] : unknown>>}
   */
  async *follow(name, { start = "new", signal, onLive } = {}) {
    let isRefused = false;
    while (!signal?.aborted) {
      const connection = new AbortController();
      const abort = () => connection.abort();
      signal?.addEventListener("abort", abort);
      /** @type {Problem} */
      let problem = failure("the stream has ended");
      try {
        const path = `/streams/${encodeURIComponent(name)}?${new URLSearchParams({ start })}`;
        const response = await unlessSilent(this.#fetch(path, { signal: connection.signal }, isRefused), abort);
        if (!response.ok) problem = await unlessSilent(problemOf(response), abort);
        for await (const { type, id, data } of response.ok ? eventsOf(response, abort) : []) {
          if (type === "problem") {
            problem = data;
            break;
          }
          start = id ?? start;
          isRefused = false;
          if (type === "start") onLive?.(true);
          if (type === "message") yield { ...data, position: start };
        }
      } catch (error) {
        problem = failure(error);
      } finally {
        signal?.removeEventListener("abort", abort);
        abort();
      }
      onLive?.(false);
      if (signal?.aborted) return;
      const mayRenew = this.#mayRenew(problem, isRefused);
      if (!mayRenew && problem.action !== "repeat") throw new StreamError(problem);
      isRefused = mayRenew;
      if (!mayRenew) await this.#pause(problem);
    }
  }

  /**
   * @template Value, Reason
   * @param {string} path
   * @param {unknown} message
   * @param {Headers} headers
   * @param {boolean} isInDoubt An earlier request may have been applied.
   * @returns {Promise<Result<Value, Reason>>}
   */
  async #post(path, message, headers, isInDoubt) {
    const end = Date.now() + (this.#options.patienceMs ?? PATIENCE_MS);
    const body = JSON.stringify(message);
    headers.set("Content-Type", "application/json");
    let isRefused = false;
    for (;;) {
      /** @type {Problem<Reason>} */
      let problem;
      try {
        const request = { method: "POST", headers, body, signal: AbortSignal.timeout(SILENCE_MS) };
        const response = await this.#fetch(path, request, isRefused);
        if (response.ok) return { outcome: "ok", value: await response.json() };
        problem = await problemOf(response);
      } catch (error) {
        problem = failure(error);
      }
      if (["reply-gone", "undecodable"].includes(problem.code)) return { outcome: "applied", problem };
      if (problem.status === 422) return { outcome: "rejected", problem };
      // No attempt with such a body can have been applied.
      if (problem.action === "correct") return { outcome: "not-sent", problem };
      // A proxy may have tried another gateway before the one that has answered.
      isInDoubt ||= problem.action === "repeat";
      isRefused = this.#mayRenew(problem, isRefused);
      if (isRefused) continue;
      if (problem.action !== "repeat" || Date.now() >= end) return { outcome: isInDoubt ? "unknown" : "not-sent", problem };
      await this.#pause(problem);
    }
  }

  /**
   * @param {string} path
   * @param {RequestInit} request
   * @param {boolean} isRefused
   * @returns {Promise<Response>}
   */
  async #fetch(path, request, isRefused) {
    const source = this.#options.token;
    const token = typeof source === "function" ? await source(isRefused) : source;
    const headers = new Headers(request.headers);
    if (token) headers.set("Authorization", `Bearer ${token}`);
    return fetch(this.#options.url.replace(/\/$/, "") + path, { ...request, headers });
  }

  /**
   * @param {Problem} problem
   * @param {boolean} wasRenewed
   * @returns {boolean}
   */
  #mayRenew(problem, wasRenewed) {
    return problem.status === 401 && !wasRenewed && typeof this.#options.token === "function";
  }

  /**
   * Callers that have failed together do not return together.
   * @param {Problem} problem
   * @returns {Promise<void>}
   */
  #pause(problem) {
    this.#options.onRetry?.(problem);
    return new Promise((resolve) => setTimeout(resolve, PAUSE_MS * (0.5 + Math.random())));
  }
}

/** @returns {Promise<string>} */
async function randomKey() {
  // Node 18 has no global `crypto`, and a page without TLS has no `randomUUID`.
  const nodeModule = "node:crypto";
  const source = globalThis.crypto ?? (await import(/* webpackIgnore: true */ /* @vite-ignore */ nodeModule)).webcrypto;
  return Array.from(source.getRandomValues(new Uint32Array(4)), (word) => word.toString(16)).join("-");
}

/**
 * @param {unknown} cause
 * @returns {Problem<never>}
 */
function failure(cause) {
  return { code: "network", status: 0, action: "repeat", detail: String(cause) };
}

/**
 * @template Reason
 * @param {Response} response
 * @returns {Promise<Problem<Reason>>}
 */
async function problemOf(response) {
  if (response.headers.get("Content-Type")?.startsWith("application/problem+json")) return response.json();
  await response.body?.cancel();
  const status = response.status;
  const detail = `a proxy has answered with status ${status}`;
  if (status === 413) return { code: "too-long", status, action: "correct", detail };
  return { code: "proxy", status, action: status >= 500 || status === 408 || status === 429 ? "repeat" : "stop", detail };
}

/**
 * @template Value
 * @param {Promise<Value>} step
 * @param {() => void} abort Makes the step fail.
 * @returns {Promise<Value>}
 */
function unlessSilent(step, abort) {
  const timer = setTimeout(abort, SILENCE_MS);
  return step.finally(() => clearTimeout(timer));
}

/**
 * Reads server-sent events. EventSource would hide the heartbeats and the status, and cannot send a token.
 * @param {Response} response
 * @param {() => void} abort
 * @returns {AsyncGenerator<{type: string, id?: string, data: any}>}
 */
async function* eventsOf(response, abort) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  /** @type {Map<string, string>} */
  const fields = new Map();
  let rest = "";
  while (reader) {
    const chunk = await unlessSilent(reader.read(), abort);
    if (chunk.done) return;
    const lines = (rest + chunk.value).split("\n");
    rest = lines.pop() ?? "";
    for (const line of lines) {
      const colon = line.indexOf(": ");
      if (colon > 0) fields.set(line.slice(0, colon), line.slice(colon + 2));
      const data = fields.get("data");
      if (line !== "" || data === undefined) continue;
      yield { type: fields.get("event") ?? "message", id: fields.get("id"), data: JSON.parse(data) };
      fields.clear();
    }
  }
}
