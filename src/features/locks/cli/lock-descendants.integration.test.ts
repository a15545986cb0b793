/** @guarantee cli-exit-status */
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { EXIT } from "../../../cli/exit.ts";
import { CliProcess, startServer } from "../../../cli/test/processes.ts";
import { run } from "../../../cli/test/run-cli.ts";
import { bestEffort } from "../../../host/best-effort.ts";
import { until } from "../../../host/test/until.ts";
import { CLI } from "../../../../test/support/paths.ts";

const options = { timeout: 120_000, skip: process.platform !== "linux" && "finds orphans only on Linux" };
const JOB = "sh -c 'echo job $$; exec sleep 120'";

const stateOf = (pid: number) => bestEffort(() => /\) ([^Z])/.exec(readFileSync(`/proc/${pid}/stat`, "latin1"))?.[1]);

async function jobsOf(program: CliProcess, count: number): Promise<number[]> {
  await program.waitForOutput(new RegExp(`(job \\d+\\n){${count}}`));
  return [...program.stdout.matchAll(/job (\d+)/g)].map(([, pid]) => Number(pid));
}

test("no process of a command outlives its lock, however the CLI is stopped", options, async (context) => {
  const { address } = await startServer(context);
  // An orphan, a process in a session of its own, one without the environment, and the foreground job.
  const script = `(${JOB} &); setsid ${JOB} & env -i ${JOB} & ${JOB}; true`;
  const stop = async (event: "release" | NodeJS.Signals) => {
    const program = new CliProcess(context, ["lock", "--ttl", "30", "--endpoints", address, event, "--", "sh", "-c", script]);
    const jobs = await jobsOf(program, 4);
    if (event === "release") await run(["lock-holder", "release", event, "--endpoints", address]);
    else program.child.kill(event);
    assert.equal(await program.exited, event === "release" ? EXIT.rejected : 143, program.stderr);
    assert.deepEqual(jobs.filter(stateOf), [], event);
  };
  await Promise.all((["release", "SIGTERM", "SIGHUP", "SIGQUIT"] as const).map(stop));
});

test(
  "the lock is held for a background process but not for a daemon, and others can limit their wait",
  options,
  async (context) => {
    const { address } = await startServer(context);
    const lock = ["lock", "--ttl", "30", "--endpoints", address, "n"];
    const program = new CliProcess(context, [...lock, "--", "sh", "-c", `setsid ${JOB} 2>&- & ${JOB} & exit 7`]);
    const jobs = await jobsOf(program, 2);
    const isDaemon = (pid: number) => readFileSync(`/proc/${pid}/stat`, "latin1").split(" ")[5] === String(pid);
    const [daemon, background] = [jobs.find(isDaemon)!, jobs.find((pid) => !isDaemon(pid))!];
    for (const limit of [["--try"], ["--wait", "2s"]]) {
      const { code, stderr } = await run([...lock, ...limit]);
      assert.deepEqual([code, /n is held by another client/.test(stderr)], [EXIT.negative, true], stderr);
    }
    process.kill(background);
    await until(() => program.child.exitCode !== null);
    assert.deepEqual([program.child.exitCode, stateOf(daemon)], [7, "S"]);
    process.kill(daemon);
    assert.equal(await new CliProcess(context, [...lock, "--try", "--", "true"]).exited, EXIT.ok);
  },
);

test("a suspended CLI suspends its command, and a second signal kills one that ignores the first", options, async (context) => {
  const { address } = await startServer(context);
  const script = `trap "" TERM; ${JOB}; true`;
  const program = new CliProcess(context, ["lock", "--ttl", "60", "--endpoints", address, "n", "--", "sh", "-c", script]);
  const [job] = (await jobsOf(program, 1)) as [number];
  for (const signal of ["SIGTSTP", "SIGTTIN"] as const) {
    program.child.kill(signal);
    await until(() => stateOf(job) === "T" && stateOf(program.child.pid!) === "T");
    program.child.kill("SIGCONT");
    await until(() => stateOf(job) === "S");
  }
  await until(() => !program.child.kill("SIGTERM"));
  await until(() => stateOf(job) === undefined);
});

test("Ctrl-C and Ctrl-\\ in a terminal are the command's to handle", options, async (context) => {
  const { address } = await startServer(context);
  // script(1) runs the CLI on a pseudoterminal.
  const startInTerminal = (name: string, job: string) =>
    new CliProcess(context, ["-qec", `exec "$NODE" "$CLI" lock --ttl 30 --endpoints ${address} ${name} -- sh -c "$JOB"`], {
      command: ["script", "/dev/null"],
      environment: { NODE: process.execPath, CLI, JOB: job },
    });
  const repl = startInTerminal("a", `trap 'echo caught' INT QUIT; echo ready; until read line; do :; done; exit 7`);
  await repl.waitForOutput(/ready/);
  for (const [at, key] of ["\x03", "\x03", "\x1c"].entries()) {
    repl.child.stdin!.write(key);
    await repl.waitForOutput(new RegExp(`(caught[^]*){${at + 1}}`));
  }
  const { code } = await run(["lock", "--try", "--endpoints", address, "a", "--", "true"]);
  repl.child.stdin!.write("\n");
  assert.deepEqual([code, await repl.exited], [EXIT.negative, 7]);

  // A shell's background job ignores SIGINT, and timeout(1) leaves the terminal's process group.
  for (const [script, status] of [
    [`${JOB} & wait`, 130],
    [`exec timeout 120 ${JOB}`, 143],
  ] as const) {
    const batch = startInTerminal("b", script);
    const [, job] = await batch.waitForOutput(/job (\d+)\s/);
    batch.child.stdin!.write("\x03");
    assert.deepEqual([await batch.exited, stateOf(Number(job))], [status, undefined]);
  }
});
