/**
 * An auth-enabled server in a child process that reports the cost of its requests. It replies to
 * each message with the CPU time and allocations since the previous one. Requires --expose-gc and a
 * young generation large enough that no collection runs in between.
 */
import { startWithUsers, fetchAuthToken } from "./http-users.ts";

export interface Cost {
  readonly cpuMs: number;
  readonly allocatedBytes: number;
}

const options = { maxRequestBytes: Number(process.argv[2]) };
const { address } = await startWithUsers({ after: () => {} }, options, { thread: "inline" });
const collect = globalThis.gc as unknown as (options: { readonly type: "minor" }) => void;
const read = (): Cost => {
  const [{ user, system }, { heapUsed, arrayBuffers }] = [process.cpuUsage(), process.memoryUsage()];
  return { cpuMs: (user + system) / 1_000, allocatedBytes: heapUsed + arrayBuffers };
};
let previous = read();
process.on("message", () => {
  const { cpuMs, allocatedBytes } = read();
  const cost = { cpuMs: cpuMs - previous.cpuMs, allocatedBytes: allocatedBytes - previous.allocatedBytes };
  collect({ type: "minor" });
  previous = read();
  process.send!(cost);
});
process.on("disconnect", () => process.exit());
process.send!({ address, token: await fetchAuthToken(address, "root") });
