/** Starts three members of one cluster as processes, and sends them loads (load.ts). */
import { spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync } from "node:fs";
import { createServer, type AddressInfo } from "node:net";
import path from "node:path";
import { createInterface } from "node:readline";
import type { MachineLoad, MachineReport } from "./load.ts";

export interface Trio extends AsyncDisposable {
  /** Resolves with the leader's response. */
  request(load: MachineLoad): Promise<MachineReport>;
  /** The leader comes first, as of the last request. */
  readonly members: readonly TrioMember[];
}

export interface TrioMember {
  readonly child: ChildProcess;
  request(load: MachineLoad): Promise<MachineReport>;
}

async function reserveAddress(): Promise<string> {
  const server = createServer().listen(0, "127.0.0.1");
  await once(server, "listening");
  const { port } = server.address() as AddressInfo;
  await server[Symbol.asyncDispose]();
  return `127.0.0.1:${port}`;
}

export async function startTrio(
  directoryPrefix: string,
  [program, ...leading]: readonly [string, ...string[]],
  env: Readonly<Record<string, string>> = {},
): Promise<Trio> {
  const directory = mkdtempSync(directoryPrefix);
  const addresses = await Promise.all([0, 1, 2].map(reserveAddress));
  const members = addresses.map((address, at) => {
    const parameters = [...leading, path.join(directory, String(at)), address, addresses.join()];
    const child = spawn(program, parameters, { stdio: ["pipe", "pipe", "inherit"], env: { ...process.env, ...env } });
    const lines = createInterface({ input: child.stdout })[Symbol.asyncIterator]();
    const readReport = async (): Promise<MachineReport> => {
      const line = await lines.next();
      if (line.done === true) throw new Error(`${program} has exited`);
      return JSON.parse(line.value) as MachineReport;
    };
    const request = (load: MachineLoad): Promise<MachineReport> => {
      child.stdin.write(`${JSON.stringify(load)}\n`);
      return readReport();
    };
    return { child, exited: once(child, "exit"), ready: readReport(), request };
  });
  await Promise.all(members.map(({ ready }) => ready));
  return {
    members,
    async request(load) {
      const reports = await Promise.all(members.map(({ request }) => request(load)));
      const at = reports.findIndex(({ perSecond, footprint }) => perSecond > 0 || footprint !== undefined);
      if (at < 0) throw new Error(`no member of ${program} is the leader`);
      members.unshift(...members.splice(at, 1));
      return reports[at]!;
    },
    async [Symbol.asyncDispose]() {
      for (const { child } of members) child.kill("SIGKILL");
      await Promise.all(members.map(({ exited }) => exited));
    },
  };
}
