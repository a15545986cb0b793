/** Starts examples/service. */
import { fork } from "node:child_process";
import { once } from "node:events";
import path from "node:path";
import { examples } from "./examples.ts";

export interface Service {
  readonly url: string;
  /** Resolves with the exit status, and what all processes have printed to stderr. */
  stop(): Promise<readonly [code: unknown, stderr: string]>;
}

export async function startService(): Promise<Service> {
  const child = fork(path.join(examples, "service/main.ts"), { silent: true, env: { ...process.env, PORT: "0" } });
  let stderr = "";
  child.stderr!.on("data", (bytes: Buffer) => (stderr += String(bytes)));
  const exited = once(child, "exit");
  const printed = await Promise.race([once(child.stdout!, "data"), exited.then(() => Promise.reject(new Error(stderr)))]);
  return {
    url: /http:\S+(?=\/)/.exec(String(printed))![0],
    async stop() {
      if (child.connected) child.disconnect();
      return [(await exited)[0], stderr];
    },
  };
}
