/**
 * Lets the concurrent requests of one caller share a RemoteMachineHandle, whose subscription and list of processes cost more than
 * a call. A handle admits calls only until its first one ends, and closes with its last. So an idle caller holds nothing, the
 * list is never older than one call, and successive handles spread the calls over the processes.
 */
import type { Client } from "../../../client/client.ts";
import type { Primitives } from "../../../client/primitives.ts";
import { scopeOf, type Scope } from "../../../client/scope/scope.ts";
import { MACHINE_SHARED_CALLS_MAX } from "../limits.ts";
import type { RemoteMachineHandle } from "./remote-machine.ts";

export type MachineClient = Pick<Client, "remoteMachine">;

interface SharedHandle {
  readonly opened: Promise<RemoteMachineHandle>;
  started: number;
  ended: number;
}

/** The handles that admit calls. A root scope has one identity, so no call runs with the permissions of another caller. */
const handlesByRoot = new WeakMap<Scope, Map<string, SharedHandle>>();

export async function withSharedHandle<T>(
  client: MachineClient,
  name: string,
  call: (machine: RemoteMachineHandle) => Promise<T>,
): Promise<T> {
  const { root, namespace } = scopeOf(client as MachineClient & Primitives);
  const handles = handlesByRoot.getOrInsertComputed(root, () => new Map());
  const key = JSON.stringify([namespace, name]);
  const shared = handles.getOrInsertComputed(key, () => ({
    opened: client.remoteMachine(name) as Promise<unknown> as Promise<RemoteMachineHandle>,
    started: 0,
    ended: 0,
  }));
  if (++shared.started === MACHINE_SHARED_CALLS_MAX) handles.delete(key);
  let machine: RemoteMachineHandle | undefined;
  try {
    machine = await shared.opened;
    return await call(machine);
  } finally {
    if (handles.get(key) === shared) handles.delete(key);
    if (++shared.ended === shared.started) await machine?.close();
  }
}
