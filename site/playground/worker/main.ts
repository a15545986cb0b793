/** The sandbox's worker. It responds to each request with one JSON string. */
import { LINE_CHARS_MAX } from "../limits.ts";
import type { StepRequest } from "../protocol.ts";
import { process } from "./node-builtins.ts";
import { Simulation } from "./simulation.ts";

// Threads that the program started would escape the step timeout.
Reflect.deleteProperty(globalThis, "Worker");

let simulation: Simulation | undefined;
const report = (error: unknown): void => simulation?.print("error", String(error));
process.emitWarning = report;

async function respond(request: StepRequest): Promise<void> {
  try {
    simulation ??= await Simulation.open(request.run);
    postMessage(JSON.stringify(await simulation.step(request)));
  } catch (error) {
    postMessage(JSON.stringify({ error: String(error).slice(0, LINE_CHARS_MAX) }));
  }
}

addEventListener("message", ({ data }: MessageEvent<StepRequest>) => void respond(data));
addEventListener("unhandledrejection", (event) => {
  event.preventDefault();
  report(event.reason);
});
addEventListener("error", (event) => {
  event.preventDefault();
  report(event.message);
});
