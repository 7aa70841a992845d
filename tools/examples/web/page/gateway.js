// A browser's client of quorate-http. Nothing here is particular to one service.

/** @typedef {{code: string, title: string, detail: string, action: string, error?: unknown}} Problem */
/** @typedef {{value?: unknown, problem?: Problem}} Result */

const PAUSE_MS = 1000;
// Longer than the gateway's own timeout, so that its answer normally comes first.
const TIMEOUT_MS = 15_000;

/** @returns {Promise<void>} */
function pause() {
  return new Promise((resolve) => setTimeout(resolve, PAUSE_MS));
}

/**
 * The gateway's problem, if the response is one. A proxy's error page is not.
 * @param {Response} response
 * @returns {Promise<Problem | undefined>}
 */
async function problemOf(response) {
  return response.headers.get("Content-Type")?.startsWith("application/problem+json") ? response.json() : undefined;
}

/** Numbers commands, and repeats each until its outcome is known. */
export class Session {
  /** @type {string | undefined} */
  #id;
  #next = 1;
  #gateway;
  #headers;

  /**
   * @param {string} gateway
   * @param {string} token
   */
  constructor(gateway, token) {
    this.#gateway = gateway;
    this.#headers = { Authorization: `Bearer ${token}`, "Content-Type": "application/json" };
  }

  /**
   * Applies a command at most once. Await the result before the next call.
   * @param {unknown} command
   * @returns {Promise<Result>}
   */
  async execute(command) {
    if (this.#id === undefined) {
      const opened = await this.#request("POST", "/sessions");
      if (opened.problem) return opened;
      this.#id = /** @type {{id: string}} */ (opened.value).id;
      this.#next = 1;
    }
    const result = await this.#request("PUT", `/sessions/${this.#id}/commands/${this.#next}`, JSON.stringify(command));
    const action = result.problem?.action ?? "continue";
    if (action === "continue") this.#next += 1;
    // Only after an invalid command is the number known to be free for another one.
    else if (action !== "correct") this.end();
    return result;
  }

  /** Ends the session without waiting, even while the page closes. The next command opens another. */
  end() {
    if (this.#id === undefined) return;
    const options = { method: "DELETE", headers: this.#headers, keepalive: true };
    fetch(`${this.#gateway}/sessions/${this.#id}`, options).catch((error) => console.warn("The session stays open:", error));
    this.#id = undefined;
  }

  /**
   * @param {string} method
   * @param {string} path
   * @param {string} [body]
   * @returns {Promise<Result>}
   */
  async #request(method, path, body) {
    for (;;) {
      try {
        const signal = AbortSignal.timeout(TIMEOUT_MS);
        const response = await fetch(this.#gateway + path, { method, headers: this.#headers, body, signal });
        if (response.ok) return { value: await response.json() };
        const problem = await problemOf(response);
        if (problem && problem.action !== "repeat") return { problem };
      } catch (error) {
        console.warn("Repeating the request:", error);
      }
      await pause();
    }
  }
}

/**
 * Follows a stream from its oldest message, and returns the problem that ends it for good.
 * @template Message
 * @param {string} stream Its URL.
 * @param {string} token A token that can only read streams, because URLs end up in logs.
 * @param {(number: string, message: Message) => void} onMessage
 * @param {(isConnected: boolean) => void} onConnection
 * @returns {Promise<Problem>}
 */
export async function follow(stream, token, onMessage, onConnection) {
  let start = "oldest";
  // EventSource gives up at any error status, such as a proxy's 502, so this loop reconnects instead.
  for (;;) {
    const url = `${stream}?${new URLSearchParams({ start, access_token: token })}`;
    const source = new EventSource(url);
    source.addEventListener("start", (event) => {
      start = event.lastEventId;
      onConnection(true);
    });
    source.addEventListener("message", (event) => {
      start = event.lastEventId;
      const data = JSON.parse(event.data);
      onMessage(data.number, data.message);
    });
    /** @type {Problem | undefined} */
    const problem = await new Promise((resolve) => {
      source.addEventListener("problem", (event) => resolve(JSON.parse(event.data)));
      source.addEventListener("error", () => resolve(source.readyState === EventSource.CLOSED ? refusalOf(url) : undefined));
    });
    source.close();
    if (problem && problem.action !== "repeat") return problem;
    onConnection(false);
    await pause();
  }
}

/**
 * Asks again why a stream was refused, because EventSource shows neither the status nor the body.
 * @param {string} url
 * @returns {Promise<Problem | undefined>}
 */
async function refusalOf(url) {
  try {
    const response = await fetch(url, { signal: AbortSignal.timeout(TIMEOUT_MS) });
    if (!response.ok) return await problemOf(response);
    await response.body?.cancel();
  } catch (error) {
    console.warn("The gateway does not answer:", error);
  }
  return undefined;
}
