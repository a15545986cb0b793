import { freePorts } from "../network/node-free-ports.ts";

/** Returns a bootstrap list for a local cluster, mapping each name to a free address. */
export async function freeAddresses(names: readonly string[]): Promise<Readonly<Record<string, string>>> {
  const ports = await freePorts(names.length);
  return Object.fromEntries(names.map((name, i) => [name, `127.0.0.1:${ports[i]}`]));
}
