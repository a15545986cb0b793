/** Runs etcdctl and normalizes its output for comparison between servers. */
import { spawn } from "node:child_process";

/** A command's exit status and output: stdout followed by stderr. */
export interface Outcome {
  readonly code: number | null;
  readonly out: string;
}

export interface RunOptions {
  readonly input?: string;
  /** The binary to run, if not the system's etcdctl. */
  readonly program?: string;
  /** The command is killed once it has printed this. */
  readonly stopWhen?: string;
}

/** Matches the stack dump of a crashed Go program. */
const GO_STACK = /^goroutine \d+ \[/m;

/**
 * Runs etcdctl. Rejects if it crashes, because tests may only give other programs input that they
 * can handle.
 */
export function etcdctl(address: string, args: readonly string[], options: RunOptions = {}): Promise<Outcome> {
  return new Promise((resolve, reject) => {
    const child = spawn(options.program ?? "etcdctl", ["--endpoints", address, ...args], {
      env: { ...process.env, ETCDCTL_API: "3" },
    });
    // Collect the two streams separately, because their interleaving is nondeterministic.
    const outputs = ["", ""];
    [child.stdout, child.stderr].forEach((stream, i) =>
      stream.on("data", (chunk: Buffer) => {
        outputs[i] += chunk.toString("latin1");
        if (options.stopWhen !== undefined && outputs[i]!.includes(options.stopWhen)) child.kill("SIGKILL");
      }),
    );
    child.once("error", reject);
    child.once("close", (code) => {
      const out = outputs.join("");
      if (GO_STACK.test(out)) reject(new Error(`etcdctl crashed; the test must not use these arguments\n${out}`));
      else resolve({ code, out });
    });
    // The command may exit without reading its input.
    child.stdin.on("error", () => {});
    // Leave stdin open for a command that will be killed.
    if (options.stopWhen === undefined) child.stdin.end(options.input ?? "");
    else child.stdin.write(options.input ?? "");
  });
}

/** Strips what varies between runs and servers. */
export function comparable({ code, out }: Outcome): Outcome {
  const normalized = out
    .replaceAll(/127\.0\.0\.1:\d+/g, "ADDRESS")
    .replaceAll(/"(cluster_id|member_id|raft_term)":\d+,?/g, "")
    .replaceAll(/"(ClusterID|MemberID|RaftTerm)" : \d+\n/g, "")
    .replaceAll(/took = \S+/g, "took = TIME")
    .replaceAll(/remaining\(\d+s\)/g, "remaining(TIME)")
    .replaceAll(/^lease [0-9a-f]{14,16} granted/gm, "lease ID granted")
    .replaceAll(/^\{"level".*\n/gm, "");
  return { code, out: normalized };
}

/** Does the same for tables and for server-assigned lease and member IDs. */
export function withoutAssignedIds({ code, out }: Outcome): Outcome {
  // The output is read as Latin-1, so the micro sign is two characters.
  const normalized = out
    .replaceAll(/^http:\/\//gm, "")
    .replaceAll(/"took":"[^"]+"/g, '"took":"TIME"')
    .replaceAll(/"Took" : \S+/g, '"Took" : TIME')
    .replaceAll(/\b[\d.]+(\u00c2\u00b5s|ms|s)\b/g, "TIME")
    .replaceAll(/\b\d{10,}\b/g, "ID")
    .replaceAll(/\b[0-9a-f]{13,16}\b/g, "ID")
    .replaceAll(/-{3,}/g, "---")
    .replaceAll(/ {2,}/g, " ");
  return comparable({ code, out: normalized });
}
