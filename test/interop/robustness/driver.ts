/** Controls the program built from driver/, which runs the clients of etcd's robustness framework and validates their history. */
import type { TestContext } from "node:test";
import { CliProcess } from "../../../src/cli/test/processes.ts";
import type { Member } from "./cluster.ts";

export const DRIVER_PATH: string | undefined = process.env["ETCD_ROBUSTNESS"];
/** The key in driver/probes.go. Its values repeat it, so that a sector boundary cannot hide it from a held disk. */
export const PROBE_KEY = "probe";
/** Longer than the driver's own timeouts, which say what is missing. */
const DRIVER_TIMEOUT_MS = 500_000;

/** The result of each check: "Success", a failure with its reason, or "" if the validator skipped it. */
export type Verdict = Readonly<Record<"assumptions" | "linearization" | "watch" | "serializable", string>>;

export interface Outcome {
  readonly verdict: Verdict;
  /** The verdict on each doctored history. */
  readonly mutants: Readonly<Record<string, Verdict>>;
  readonly operations: number;
  readonly failed: number;
  readonly staleReads: number;
  readonly events: number;
  readonly validationMs: number;
}

export interface DriverOptions {
  readonly workload: string;
  readonly members: readonly Member[];
  /** Whether to validate doctored copies of the history too (driver/mutants.go). */
  readonly doctorsHistory: boolean;
}

export class Driver {
  readonly #process: CliProcess;
  #probeCount = 0;

  constructor(context: TestContext, { workload, members, doctorsHistory }: DriverOptions) {
    const args = [`-traffic=${workload}`, `-mutants=${doctorsHistory}`, ...members.map(({ clientAddress }) => clientAddress)];
    this.#process = new CliProcess(context, args, { command: [DRIVER_PATH!] });
  }

  get output(): string {
    return this.#process.stdout + this.#process.stderr;
  }

  /** Resolves once the workload has made some progress on the healthy cluster. */
  async waitForTraffic(): Promise<void> {
    await this.#process.waitForOutput(/^running$/m, DRIVER_TIMEOUT_MS);
  }

  /** Writes or reads PROBE_KEY through this member, as a part of the history. Returns whether that succeeded. */
  async probe(method: "put" | "get", { clientAddress }: Member): Promise<boolean> {
    const id = ++this.#probeCount;
    this.#process.child.stdin!.write(`${id} ${method} ${clientAddress}\n`);
    const [, result] = await this.#process.waitForOutput(new RegExp(`^probe ${id} (succeeded|failed)`, "m"));
    return result === "succeeded";
  }

  /** Lets the workload make some more progress, stops it, and compares the members' hashes. */
  async finishTraffic(): Promise<void> {
    this.#process.child.stdin!.write("healed\n");
    await this.#process.waitForOutput(/^recorded$/m, DRIVER_TIMEOUT_MS);
  }

  async validate(persistedRequests: string): Promise<Outcome> {
    this.#process.child.stdin!.end(persistedRequests);
    const [, json] = await this.#process.waitForOutput(/^outcome (.*)\n/m, DRIVER_TIMEOUT_MS);
    return JSON.parse(json!) as Outcome;
  }
}
