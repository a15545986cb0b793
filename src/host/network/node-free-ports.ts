/**
 * Picks free ports for servers that must know their port before listening, such as the members of a
 * local cluster, which are configured with each other's addresses.
 */
import { randomInt } from "node:crypto";
import { createServer } from "node:net";
import process from "node:process";

/** Maximum number of random ports to try before concluding that the range has no free port. */
const FREE_PORT_ATTEMPTS_MAX = 1_000;

/**
 * The range ends below the ephemeral ports, so that no outgoing connection takes a port before it
 * is used. The test runner gives each concurrent file its own range, because a chosen port looks
 * free to the others until it is bound.
 */
// oxlint-disable-next-line node/no-process-env -- see above
const [FIRST_PORT = 10_000, LAST_PORT = 32_000] = process.env["D_ENGINE_TEST_PORTS"]?.split("-").map(Number) ?? [];

/** Ports already returned by freePorts(), so that none is returned twice. */
const allocatedPorts = new Set<number>();

/** Returns whether this process can listen on the port at 127.0.0.1. */
export function isPortFree(port: number): Promise<boolean> {
  const server = createServer();
  return new Promise((resolve) => {
    server.once("error", () => resolve(false));
    server.listen(port, "127.0.0.1", () => server.close(() => resolve(true)));
  });
}

/** Returns free ports, different ones on each call. */
export async function freePorts(count: number): Promise<readonly number[]> {
  const ports: number[] = [];
  for (let attempt = 0; ports.length < count; attempt++) {
    if (attempt === FREE_PORT_ATTEMPTS_MAX) throw new Error("failed to find a free port");
    const port = randomInt(FIRST_PORT, LAST_PORT);
    if (allocatedPorts.has(port)) continue;
    allocatedPorts.add(port);
    if (await isPortFree(port)) ports.push(port);
  }
  return ports;
}
