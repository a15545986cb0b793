/**
 * The watch hub of each test state machine. As in a node, the hub survives when a snapshot replaces
 * the state machine.
 */
import type { KvMachine } from "../machine/machine.ts";
import { WatchHub } from "../watches/hub.ts";

const hubs = new WeakMap<KvMachine, WatchHub>();

export function getHub(machine: KvMachine): WatchHub {
  const hub = hubs.get(machine) ?? new WatchHub(machine);
  hubs.set(machine, hub);
  return hub;
}

export function rebaseHub(from: KvMachine, to: KvMachine): void {
  const hub = getHub(from);
  hub.rebase(to);
  hubs.set(to, hub);
}

/** Associates an existing hub with a test state machine. */
export function setHub(machine: KvMachine, hub: WatchHub): void {
  hubs.set(machine, hub);
}
