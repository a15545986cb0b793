/** Metrics of the cluster's state machines, and of those that this engine's application has open. */
import type { Lister } from "../../client/listings/lister.ts";
import { labelsOf, privateMetric, scrapeRequest, usageMetrics, type FeatureMetric } from "../../engine/metrics/scrape.ts";
import type { MachineInfo } from "./api.ts";
import { readMachines } from "./client/machine-inspection.ts";

/** Machines that have series, which bounds the cardinality of the `machine` label. */
const METRICS_MACHINES_MAX = 100;

export async function machineMetrics(lister: Lister): Promise<FeatureMetric[]> {
  const { machines } = await readMachines(lister, scrapeRequest(lister, METRICS_MACHINES_MAX));
  const gauge = (name: string, help: string, read: (machine: MachineInfo) => number): FeatureMetric => {
    const samples = machines.map((machine) => ({ labels: labelsOf("machine", machine), value: read(machine) }));
    return privateMetric("gauge", `machine_${name}`, help, samples);
  };
  return [
    gauge("version", "The version of the machine's latest snapshot.", ({ version }) => version),
    gauge("revision", "The revision of the last entry in the machine's log.", ({ revision }) => revision),
    gauge("state_bytes", "The size of the encoded state in the latest snapshot.", ({ stateBytes }) => stateBytes),
    gauge("stored_bytes", "The size of the machine's snapshot and log in the store.", ({ storedBytes }) => storedBytes),
    gauge("tail_entries", "The number of log entries after the latest snapshot.", ({ tailEntries }) => tailEntries),
    gauge("processes", "The number of processes that have the machine open.", ({ processes }) => processes.length),
    gauge(
      "unready_processes",
      "The number of those that do not serve, because they are loading, have diverged or lack the code.",
      ({ processes }) => processes.filter(({ isServing }) => !isServing).length,
    ),
  ];
}

export function localMachineMetrics(lister: Lister): FeatureMetric[] {
  return usageMetrics(lister, "machine", [
    ["commands", "commands_total", "Total number of commands that this process has applied, from any process."],
    ["failures", "failed_commands_total", "Total number of commands that threw."],
    ["snapshots", "snapshots_total", "Total number of snapshots that this process has stored."],
    ["loads", "loads_total", "Total number of times that this process has loaded the machine from a snapshot."],
    ["divergences", "divergences_total", "Total number of times that this process's digest differed from the recorded one."],
    ["fenced", "fenced_commands_total", "Total number of this process's commands that the store rejected for a lost fence."],
    ["timers", "fired_timers_total", "Total number of timers that this process has seen fire."],
    ["pendingTimers", "pending_timers", "The number of timers that have yet to fire."],
    ["pendingEffects", "unqueued_effects", "The number of effects that are not yet jobs of their queues."],
    ["remoteCalls", "remote_calls_total", "Total number of reads and commands that this process has served for other callers."],
  ]);
}
