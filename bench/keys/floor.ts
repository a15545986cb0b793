/** Starts the three floor processes, which are measured the same way as the engine's members. */
import { NodeProcess } from "../../test/support/process-cluster.ts";
import type { Member, Request } from "../harness/protocol.ts";

export interface Floor {
  /** The leader comes first. */
  readonly nodes: readonly Member[];
}

export async function startFloor(directory: string, keys: number): Promise<Floor> {
  const start = async (name: string, ...args: readonly string[]): Promise<Member> => {
    const member = new NodeProcess<Request>(name, {
      program: new URL("floor-member.ts", import.meta.url),
      args: [directory, ...args],
    });
    await member.start();
    return member;
  };
  const followers = [await start("f1", "follower"), await start("f2", "follower")];
  const ports = await Promise.all(followers.map((follower) => follower.request<number>({ kind: "port" })));
  const leader = await start("f3", "leader", ...ports.map(String));
  await leader.request({ kind: "fill", keys });
  return { nodes: [leader, ...followers] };
}
