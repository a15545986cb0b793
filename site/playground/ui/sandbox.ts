/**
 * Runs the simulation where a hostile program cannot reach the site or the network:
 *
 *   - The iframe has an opaque origin, so it has no access to the site's DOM, cookies or storage.
 *   - Its content security policy allows no request, and the worker inherits it.
 *   - The program runs in the worker, which cannot navigate, has no WebRTC, and can be terminated.
 *   - The iframe relays one bounded string per request, which the page validates.
 *
 * A hostile program can still falsify its own run, and exhaust the tab's memory, because browsers have no limit for a worker.
 */
import * as v from "valibot";
import { RESPONSE_CHARS_MAX, START_TIMEOUT_MS, STEP_TIMEOUT_MS } from "../limits.ts";
import { RESPONSE, type Frame, type StepRequest } from "../protocol.ts";

const RELAY = `<!doctype html>
<meta http-equiv="Content-Security-Policy" content="default-src 'none'; script-src 'unsafe-inline' 'unsafe-eval'; worker-src blob:">
<script>
onmessage = ({ source, data: script, ports: [port] }) => {
  if (source !== parent) return;
  const worker = new Worker(URL.createObjectURL(new Blob([script], { type: "text/javascript" })));
  let isExpected = false;
  const stop = () => {
    worker.terminate();
    port.postMessage("");
    port.close();
  };
  port.onmessage = ({ data }) => {
    isExpected = true;
    worker.postMessage(data);
  };
  worker.onerror = stop;
  worker.onmessage = ({ data }) => {
    if (!isExpected || typeof data !== "string" || data.length > ${RESPONSE_CHARS_MAX}) return stop();
    isExpected = false;
    port.postMessage(data);
  };
};
</script>`;

let workerScript: string | undefined;

/** The page downloads the worker, because the sandbox cannot. */
export async function loadWorkerScript(): Promise<string> {
  if (workerScript !== undefined) return workerScript;
  const response = await fetch(new URL("worker.js", import.meta.url)).catch(() => undefined);
  if (response?.ok !== true) throw new Error("The engine could not be downloaded. Check your connection, and press Run.");
  workerScript = await response.text();
  return workerScript;
}

export class Sandbox {
  readonly #iframe = document.createElement("iframe");
  readonly #port: MessagePort;
  #timeoutMs = START_TIMEOUT_MS;
  #pending: { resolve(frame: Frame): void; reject(error: Error): void } | undefined;
  #failure: Error | undefined;

  constructor(script: string) {
    const { port1, port2 } = new MessageChannel();
    this.#port = port1;
    port1.addEventListener("message", ({ data }: MessageEvent<string>) => this.#onResponse(data));
    port1.start();
    const iframe = this.#iframe;
    iframe.sandbox.add("allow-scripts");
    iframe.style.display = "none";
    iframe.srcdoc = RELAY;
    iframe.addEventListener("load", () => iframe.contentWindow?.postMessage(script, "*", [port2]), { once: true });
    document.body.append(iframe);
  }

  /** Steps must not overlap. */
  async step(request: StepRequest): Promise<Frame> {
    if (this.#failure !== undefined) throw this.#failure;
    const timer = setTimeout(
      () => this.close("The program was stopped because it did not yield. A loop must await sleep() or the engine."),
      this.#timeoutMs,
    );
    this.#timeoutMs = STEP_TIMEOUT_MS;
    this.#port.postMessage(request, []);
    return await new Promise<Frame>((resolve, reject) => (this.#pending = { resolve, reject })).finally(() =>
      clearTimeout(timer),
    );
  }

  /** Removing the iframe terminates its worker, even in an infinite loop. */
  close(reason = "The sandbox is closed."): void {
    this.#failure ??= new Error(reason);
    this.#pending?.reject(this.#failure);
    this.#port.close();
    this.#iframe.remove();
  }

  #onResponse(json: string): void {
    const result = v.safeParse(v.pipe(v.string(), v.parseJson(), RESPONSE), json, { abortEarly: true });
    if (!result.success) this.close("The sandbox was stopped because it failed or sent an invalid message. Check the program.");
    else if ("error" in result.output) this.close(`The simulation failed, and reported: ${result.output.error}`);
    else this.#pending?.resolve(result.output);
  }
}
