/** Derives findings from `maintenance.getDiagnostics()`. Pure, and free of Node.js's modules. */
import type { Diagnostics, MemberDiagnostics, MemberReport } from "../client/diagnostics.ts";
import { warningsOf, type StatusWarning } from "../protocol/warning-codes.ts";

/**
 * Thresholds for the p99 of WAL syncs. Above the warning, every write is slow. Above the critical one, writes
 * time out under load.
 */
const DOCTOR_SYNC_WARNING_MS = 100;
const DOCTOR_SYNC_CRITICAL_MS = 1_000;
/** Leases do not depend on wall clocks, but schedules, tokens, certificates and revision timestamps do. */
const DOCTOR_SKEW_WARNING_MS = 1_000;
/** Beyond WALL_CLOCK_SKEW_MS_MAX, the cluster stops trusting the member's clock. */
const DOCTOR_SKEW_CRITICAL_MS = 5_000;
/** Every client connection takes a descriptor, so the traditional limit of 1,024 is soon reached. */
const DOCTOR_OPEN_FILES_LIMIT_MIN = 4_096;
const DOCTOR_OPEN_FILES_CRITICAL_FRACTION = 0.8;
/** A certificate that has a warning and expires this soon is critical. */
const DOCTOR_CERTIFICATE_CRITICAL_MS = 3 * 86_400_000;
/** Age of the oldest write that the backup lacks. Uploads normally follow within seconds. */
const DOCTOR_BACKUP_LAG_WARNING_MS = 600_000;
/** Above the level at which a leader compacts history early, so that history alone never causes a finding. */
const DOCTOR_QUOTA_WARNING_FRACTION = 0.92;
/** Equal to the default election timeout, beyond which a blocked node loses its leadership. */
const DOCTOR_EVENT_LOOP_WARNING_MS = 1_000;

export interface Finding {
  readonly check:
    | "leader"
    | "member"
    | "redundancy"
    | "discovery"
    | "recovery"
    | "corruption"
    | "disk"
    | "clock"
    | "file-descriptors"
    | "certificate"
    | "dns"
    | "shared-host"
    | "backup"
    | "quota"
    | "queue"
    | "machine"
    | "task"
    | "event-loop";
  /** "critical" if the cluster is failing requests or risking data, or is about to. */
  readonly severity: "warning" | "critical";
  /** The member's name. Absent if the finding concerns the cluster. */
  readonly member?: string;
  readonly message: string;
  /** What to do about it. */
  readonly advice: string;
}

type Reporter = MemberDiagnostics & { readonly report: MemberReport };
type Findings = Iterable<Finding>;

/** Returns the findings, critical ones first. It reads no samples, events or slow requests, so `startAt` does not affect it. */
export function diagnose(diagnostics: Diagnostics): Finding[] {
  const reporters = diagnostics.members.filter((member): member is Reporter => member.report !== undefined);
  const warnings = reporters.flatMap(({ report }) => warningsOf(report));
  const isSoleMember = diagnostics.members.length === 1;
  const memberChecks = [checkCorruption, checkDisk, checkOpenFiles, checkCertificates, checkNames, checkQuota, checkEventLoops];
  return [
    ...checkMembers(diagnostics),
    ...reporters.flatMap(({ name, report }) =>
      memberChecks.flatMap((check) => Array.from(check(report, isSoleMember), (finding) => ({ ...finding, member: name }))),
    ),
    ...checkWarnings(warnings),
    ...checkClocks(reporters),
    ...checkHosts(reporters),
    ...checkBackup(reporters, warnings),
    ...(reporters.find(({ id }) => id === diagnostics.leader)?.report.findings ?? []),
  ].toSorted((a, b) => Number(b.severity === "critical") - Number(a.severity === "critical"));
}

function* checkMembers({ leader, members }: Diagnostics): Findings {
  const voters = members.filter(({ role }) => role !== "learner");
  const hasQuorum = voters.filter(({ errorKind }) => errorKind === undefined).length > voters.length / 2;
  if (leader === undefined)
    yield {
      check: "leader",
      severity: "critical",
      message: "the cluster has no leader, so writes and linearizable reads fail",
      advice:
        "Restart or reconnect a majority of the voters, or the one that won a pair's tiebreak. " +
        "If they are lost for good, see `d-engine recover --help`, or with discovery the log of a new replica.",
    };
  for (const { id, name, role, peerAddress, error, errorKind } of members) {
    if (errorKind === undefined) continue;
    const removal = hasQuorum
      ? " With discovery, the leader removes it by itself. " +
        `Otherwise, if it is gone for good, run \`d-engine member remove ${name || id}\`.`
      : "";
    const route = peerAddress === "" ? "it can reach" : `${peerAddress} is reachable from`;
    const advice = `Check that it is running and that ${route} the other members.${removal}`;
    const severity = severityOf(!hasQuorum && role !== "learner");
    yield { check: "member", severity, member: name || id, message: `could not be examined: ${error}`, advice };
  }
}

/** The findings that members report as status warnings. */
const WARNING_CHECKS = [
  ["redundancy", "noRedundancy", "Run at least two replicas with discovery through a bucket or PostgreSQL, or three without."],
  [
    "discovery",
    "bucketFailing",
    "Check that every replica can read and write the bucket with its credentials, and that its server is supported.",
  ],
  ["discovery", "slowStore", "Use PostgreSQL or a bucket in the replicas' region, or give the replicas persistent volumes."],
  ["discovery", "unsafeRegions", "Until then, a partition or a simultaneous start can give a lock two holders."],
  ["discovery", "unsafeSetting", "Change that before the next deployment."],
  ["discovery", "misplacedTable", "Until then, exclude it from your schema tool, and check which roles can read it."],
  ["recovery", "failover", "Compare that time with the service's last stop. If this is another deployment's copy, add a prefix."],
  [
    "recovery",
    "recovery",
    "Check whether the application depended on those writes. Old disks keep their files in abandoned-MEMBER/.",
  ],
] as const;

function* checkWarnings(warnings: readonly StatusWarning[]): Findings {
  for (const [check, code, advice] of WARNING_CHECKS) {
    const found = [...new Set(messagesOf(warnings, code))];
    if (found.length === 0) continue;
    const message = code === "unsafeSetting" ? found.join("; ") : found[0]!;
    const specific = check === "redundancy" ? adviseOnRedundancy(warnings) : undefined;
    yield { check, severity: "warning", message, advice: specific ?? advice };
  }
}

function messagesOf(warnings: readonly StatusWarning[], code: StatusWarning["code"]): string[] {
  return warnings.filter((warning) => warning.code === code).map(({ message }) => message);
}

/** Returns the advice for a deployment that already has enough replicas. */
function adviseOnRedundancy(warnings: readonly StatusWarning[]): string | undefined {
  if (messagesOf(warnings, "bucketFailing").length > 0) return "Restore access to the discovery bucket.";
  const isOnProbation = messagesOf(warnings, "probation").length > 0;
  return isOnProbation ? "Wait a few seconds. A new replica votes once it has finished its probation." : undefined;
}

function* checkCorruption({ alarms }: MemberReport): Findings {
  if (!alarms.includes("CORRUPT")) return;
  yield {
    check: "corruption",
    severity: "critical",
    message: "its data differs from the majority's, so it serves no requests",
    advice: "Check its disk and memory, and run `d-engine member repair` to copy the leader's data. Replace it if this recurs.",
  };
}

function* checkDisk({ recentSyncs: { p99Ms = 0 }, threads }: MemberReport): Findings {
  // A disk that hangs completes no sync, and shows only as a write in flight.
  const longestMs = longestWriteMs(threads);
  const isSlow = p99Ms >= DOCTOR_SYNC_WARNING_MS;
  const hasStalled = longestMs >= DOCTOR_SYNC_CRITICAL_MS;
  if (!isSlow && !hasStalled) return;
  const symptoms = [
    isSlow && `WAL syncs took ${formatMs(p99Ms)} at p99 in the last five minutes`,
    hasStalled && `a WAL write waited ${formatMs(longestMs)} in the last minute`,
  ];
  yield {
    check: "disk",
    severity: severityOf(hasStalled || p99Ms >= DOCTOR_SYNC_CRITICAL_MS),
    message: `the disk is slow: ${symptoms.filter(Boolean).join(", and ")}`,
    advice: "Put the data directory on an SSD that no other busy process uses, or raise the volume's IOPS limit.",
  };
}

function longestWriteMs(threads: MemberReport["threads"]): number {
  return threads.find(({ thread }) => thread === "disk")?.delayMs ?? 0;
}

function* checkOpenFiles({ openFiles = 0, maxOpenFiles }: MemberReport): Findings {
  if (maxOpenFiles === undefined) return;
  const isExhausted = openFiles >= maxOpenFiles * DOCTOR_OPEN_FILES_CRITICAL_FRACTION;
  if (!isExhausted && maxOpenFiles >= DOCTOR_OPEN_FILES_LIMIT_MIN) return;
  yield {
    check: "file-descriptors",
    severity: severityOf(isExhausted),
    message: `the file descriptor limit is ${isExhausted ? "nearly reached" : "low"}: ${openFiles} of ${maxOpenFiles} are in use`,
    advice:
      `Raise the hard limit to ${Math.max(65_536, 2 * maxOpenFiles)} (LimitNOFILE in systemd, ` +
      "--ulimit nofile in Docker), and restart the member.",
  };
}

function* checkCertificates({ certificates, reportedAt }: MemberReport): Findings {
  for (const { use, expiresAt, warning } of certificates) {
    if (warning === undefined) continue;
    yield {
      check: "certificate",
      severity: severityOf(expiresAt.getTime() - reportedAt.getTime() < DOCTOR_CERTIFICATE_CRITICAL_MS),
      message: `${use === "members" ? "peer" : "client-facing"} TLS: ${warning}`,
      advice: "Replace the certificate files with valid ones. The member reloads them without a restart.",
    };
  }
}

function* checkNames({ unresolvedNames }: MemberReport): Findings {
  for (const name of unresolvedNames)
    yield {
      check: "dns",
      severity: "warning",
      message: `cannot resolve the peer name ${name}`,
      advice: "Fix the DNS record or this machine's resolver, or restart that peer with an advertised address that resolves.",
    };
}

function* checkQuota({ alarms, dataBytes, maxDataBytes, reservedBytes = 0, keys, maxKeys }: MemberReport): Findings {
  const isFull = alarms.includes("NOSPACE");
  const bytesFraction = dataBytes / (maxDataBytes - reservedBytes);
  const fraction = Math.max(bytesFraction, keys / maxKeys);
  if (!isFull && fraction < DOCTOR_QUOTA_WARNING_FRACTION) return;
  const isKeys = keys / maxKeys > bytesFraction;
  const state = isKeys || reservedBytes === 0 ? "used" : "used or reserved";
  const quota = isKeys ? `${maxKeys} keys` : `${maxDataBytes} bytes`;
  const usage = `${Math.floor(100 * fraction)}% of the quota of ${quota} is ${state}`;
  const option = isKeys ? "limits.maxKeys" : "limits.maxDataBytes (D_ENGINE_LIMITS_MAX_DATA_BYTES)";
  yield {
    check: "quota",
    severity: severityOf(isFull),
    message: isFull ? `writes are rejected because the quota or a disk is full; ${usage}` : usage,
    advice: `${isFull ? "Check the free disk space. " : ""}Delete keys, retain less history, or raise ${option} on every member.`,
  };
}

function* checkEventLoops({ threads }: MemberReport, isSoleMember: boolean): Findings {
  for (const { thread, delayMs } of threads) {
    // A sole member may sync on the node's thread, and checkDisk() reports that stall.
    const diskMs = isSoleMember && thread === "node" ? longestWriteMs(threads) : 0;
    if (thread === "disk" || delayMs - diskMs < DOCTOR_EVENT_LOOP_WARNING_MS) continue;
    const alsoAdvised = thread === "node" ? "" : ", and move long synchronous work to a worker thread";
    yield {
      check: "event-loop",
      severity: "warning",
      message: `the ${thread} thread was blocked for ${formatMs(delayMs)} in the last minute`,
      advice: `Check for CPU throttling and swapping${alsoAdvised}.`,
    };
  }
}

/** Compares each clock with the median, so that the member that is off is named even if it is the one that responded. */
function* checkClocks(reporters: readonly Reporter[]): Findings {
  const median = reporters.toSorted((a, b) => a.report.clockOffsetMs - b.report.clockOffsetMs)[(reporters.length - 1) >> 1]!;
  for (const { name, report } of reporters) {
    const offsetMs = report.clockOffsetMs - median.report.clockOffsetMs;
    const certainMs = Math.abs(offsetMs) - report.clockUncertaintyMs - median.report.clockUncertaintyMs;
    if (certainMs < DOCTOR_SKEW_WARNING_MS) continue;
    yield {
      check: "clock",
      severity: severityOf(certainMs >= DOCTOR_SKEW_CRITICAL_MS),
      member: name,
      message: `its clock is ${formatMs(Math.abs(offsetMs))} ${offsetMs > 0 ? "ahead of" : "behind"} that of ${median.name}`,
      advice: "Synchronize the clocks with NTP. Locks and leases are safe, but schedules, tokens and timestamps are affected.",
    };
  }
}

function* checkHosts(reporters: readonly Reporter[]): Findings {
  const machineOf = ({ report }: Reporter): string => report.machineId || report.host;
  const voters = reporters.filter((member) => member.role !== "learner" && machineOf(member) !== "");
  for (const machine of new Set(voters.map(machineOf))) {
    const neighbors = voters.filter((voter) => machineOf(voter) === machine);
    if (neighbors.length < 2) continue;
    yield {
      check: "shared-host",
      severity: "warning",
      message: `the voters ${neighbors.map(({ name }) => name).join(", ")} run on one machine, and would fail together`,
      advice: "Run each voter on its own machine. In Kubernetes, use pod anti-affinity on kubernetes.io/hostname.",
    };
  }
}

/** Members without the backup settings know only the leader's last report, so any member's complaint counts. */
function* checkBackup(reporters: readonly Reporter[], warnings: readonly StatusWarning[]): Findings {
  const [failure] = messagesOf(warnings, "backupFailing");
  const lagMs = Math.max(0, ...reporters.map(({ report }) => report.backupLagMs ?? 0));
  const isStale = lagMs >= DOCTOR_BACKUP_LAG_WARNING_MS;
  if (failure === undefined && !isStale) return;
  const staleness = isStale ? `the backup is stale: it lacks the writes of the last ${formatMs(lagMs)}` : undefined;
  yield {
    check: "backup",
    severity: severityOf(isStale && failure !== undefined),
    message: [staleness, failure].filter(Boolean).join("; "),
    advice:
      failure === undefined
        ? "Shorten the backup interval, or check the bandwidth from the leader to the bucket."
        : "Check that every voter has the backup settings, and that the bucket is reachable and writable with their credentials.",
  };
}

function severityOf(isCritical: boolean): Finding["severity"] {
  return isCritical ? "critical" : "warning";
}

function formatMs(ms: number): string {
  if (ms < 1_000) return `${Math.round(ms)} ms`;
  return ms < 120_000 ? `${(ms / 1_000).toFixed(1)} s` : `${Math.round(ms / 60_000)} minutes`;
}
