/** The cluster's health, members, load and recent events. */
import type { ComponentChildren } from "preact";
import {
  Badge,
  Card,
  Empty,
  Footnote,
  Header,
  Loaded,
  Notice,
  OutageAdvice,
  RelativeTime,
  Table,
  Tabs,
  Tile,
  Num,
  type Tone,
} from "../components/layout.tsx";
import { formatBytes, formatCount, formatDuration, formatRate, formatTime, plural, toSentence } from "../formats/units.ts";
import { CHART_HISTORY_MS, LOG_ROWS_MAX, POLL_MS } from "../limits.ts";
import { useCall } from "../state/query.ts";
import { route } from "../state/route.ts";
import { useSession } from "../state/session.ts";
import { Chart, WINDOWS_MS } from "./chart.tsx";
import { listEntries, useCluster, type ClusterState } from "./diagnostics.ts";
import { timeOf, toSeries, type MemberReport } from "./series.ts";
import { Slot } from "../components/slot.tsx";

const POWERS_OF_TWO = Array.from({ length: 36 }, (_, power) => 2 ** power);
const ERROR_LABELS = { unreachable: "unreachable", timeout: "not responding", notStarted: "not started" };
const REPORT_COLUMNS = ["#Lag", "#Sync p99", "#Loop delay", "#On disk", "#Uptime", "Version", "Certificate"];
const EVENT_TONES = { info: "neutral", warn: "warn", error: "bad" } as const;

export const ClusterScreen = () => (useSession().isAdmin ? <Overview /> : <Membership />);

function Overview() {
  const query = useCluster();
  const { last = "1h" } = route.use().params;
  return (
    <>
      <Header
        title="Cluster"
        about={[`As seen from ${useSession().member}`, query.data && [" · ID ", <code>{query.data.clusterId}</code>]]}
      >
        <Tabs label="Time range" param="last" options={[...WINDOWS_MS.keys()]} current={last} />
      </Header>
      <Loaded query={query}>
        {(cluster) => (
          <>
            <Summary cluster={cluster} isStale={query.error !== undefined} />
            <Findings cluster={cluster} severity="critical" />
            <Charts cluster={cluster} windowMs={WINDOWS_MS.get(last) ?? CHART_HISTORY_MS} />
            <Card title="Members">
              <Table label="Members" columns={["Name", "Role", "Peer address", ...REPORT_COLUMNS]}>
                {cluster.members.map((member) => (
                  <MemberRow key={member.id} {...member} isStale={query.error !== undefined} />
                ))}
              </Table>
            </Card>
            <Findings cluster={cluster} severity="warning" />
            <Slot slot="clusterNotice" />
            <Events cluster={cluster} />
          </>
        )}
      </Loaded>
    </>
  );
}

function Summary({ cluster: { members, leader, memberId, findings }, isStale }: { cluster: ClusterState; isStale: boolean }) {
  const leading = members.find(({ id }) => id === leader);
  const report = leading?.report ?? members.find(({ id }) => id === memberId)?.report;
  const up = members.filter(({ errorKind }) => errorKind === undefined).length;
  const isDegraded = up < members.length || findings.some(({ severity, check }) => severity === "critical" || check === "task");
  const summarize = (): [string, Tone] => {
    if (isStale) return ["Unknown", "neutral"];
    if (leading === undefined) return ["No leader", "bad"];
    return isDegraded ? ["Degraded", "warn"] : ["Healthy", "good"];
  };
  const [status, tone] = summarize();
  return (
    <dl class="tiles">
      <Tile name="Status" value={status} tone={tone}>
        {isStale && "Last seen: "}
        {up} of {plural(members.length, "member")} up{findings.length > 0 && ` · ${plural(findings.length, "finding")}`}
      </Tile>
      <Tile name="Leader" value={leading?.name ?? "None"}>
        {report && `Term ${report.term} · revision ${formatCount(report.revision)}`}
      </Tile>
      {report && (
        <Tile name="Keys" value={formatCount(report.keys)}>
          {formatBytes(report.dataBytes)} of {formatBytes(report.maxDataBytes)}, with history
        </Tile>
      )}
      {report && <BackupTile report={report} />}
    </dl>
  );
}

function BackupTile({ report: { backup, backupLagMs } }: { report: MemberReport }) {
  const tile = (value: string, details: ComponentChildren, tone?: Tone) => (
    <Tile name="Continuous backup" value={value} tone={tone}>
      {details}
    </Tile>
  );
  if (backup === undefined) return tile("Off", "No backup URL is set");
  if (backup.error !== undefined) return tile("Failing", backup.error, "bad");
  if (backup.restorableRevision === undefined) return tile("Starting", backup.url, "warn");
  const details = <span title={backup.url}>Restorable to revision {formatCount(backup.restorableRevision)}</span>;
  return tile(backupLagMs ? `${formatDuration(backupLagMs)} behind` : "Up to date", details);
}

function Findings({ cluster, severity }: { cluster: ClusterState; severity: "critical" | "warning" }) {
  const findings = cluster.findings.filter((finding) => finding.severity === severity);
  return findings.map(({ member, message, advice }) => (
    <Notice tone={severity === "critical" ? "bad" : "warn"}>
      <strong>{toSentence(member === undefined ? message : `${member}: ${message}`)}</strong>{" "}
      {toSentence(advice)
        .split("`")
        .map((text, at) => (at % 2 === 0 ? text : <code>{text}</code>))}
    </Notice>
  ));
}

function Charts({ cluster, windowMs }: { cluster: ClusterState; windowMs: number }) {
  const { timesMs, writes, reads, p50, p99, bytes } = toSeries([...cluster.history.values()]);
  const time = { timesMs, windowMs };
  // Members start at slightly different times, so the first interval does not count.
  const startMs = timesMs.filter((atMs) => atMs >= timesMs.at(-1)! - windowMs)[1] ?? Infinity;
  const incomplete = cluster.members.filter(({ id }) => timeOf(cluster.history.get(id)?.samples[0]) > startMs);
  return (
    <div class="charts">
      <Chart {...time} title="Throughput" series={{ Writes: writes, Reads: reads }} format={formatRate} />
      <Chart {...time} title="Write latency" series={{ p50, p99 }} format={formatDuration} />
      <Chart {...time} title="Size" series={{ "Data and history": bytes }} format={formatBytes} steps={POWERS_OF_TWO} />
      {incomplete.length > 0 && (
        <small>
          The charts lack the requests of {incomplete.map(({ id, name }) => name || id).join(", ")} for part of this period. A
          member's history starts when it does.
        </small>
      )}
    </div>
  );
}

type MemberProps = ClusterState["members"][number] & { isStale: boolean };

function RoleBadge({ role, problem, isStale }: { role: string; problem: string | undefined; isStale: boolean }) {
  if (isStale) return <Badge>was {problem ?? role}</Badge>;
  return <Badge tone={problem ? "bad" : role === "leader" ? "good" : "neutral"}>{problem ?? role}</Badge>;
}

function MemberRow({ id, name, role, peerAddress, report, error, errorKind, isStale }: MemberProps) {
  const certificate = report?.certificates.toSorted((a, b) => Date.parse(a.expiresAt) - Date.parse(b.expiresAt))[0];
  return (
    <tr>
      <th scope="row" class="nowrap" title={`Member ${id}`}>
        {name || id}
      </th>
      <td>
        <RoleBadge role={role} problem={errorKind && ERROR_LABELS[errorKind]} isStale={isStale} />
      </td>
      <td class="nowrap">
        <code>{peerAddress || "–"}</code>
      </td>
      {report === undefined ? (
        <td colSpan={REPORT_COLUMNS.length} class="muted">
          {error}
        </td>
      ) : (
        <>
          <Num>
            {formatCount(report.lagEntries)} {report.lagEntries === 1 ? "entry" : "entries"}
          </Num>
          <Num>{formatDuration(report.recentSyncs.p99Ms)}</Num>
          <td
            class="number"
            title={report.threads.map(({ thread, delayMs }) => `${thread}: ${formatDuration(delayMs)}`).join("\n")}
          >
            {formatDuration(Math.max(0, ...report.threads.map(({ delayMs }) => delayMs)))}
          </td>
          <Num>{formatBytes(report.diskBytes)}</Num>
          <Num>
            <RelativeTime time={Date.parse(report.startedAt) - report.clockOffsetMs} isElapsed />
          </Num>
          <td class="nowrap">
            {report.version}
            <small>{report.recordStore}</small>
          </td>
          <td>
            {certificate === undefined ? (
              <span class="muted">None</span>
            ) : (
              <Badge tone={certificate.warning ? "warn" : "neutral"}>
                <RelativeTime time={certificate.expiresAt} />
              </Badge>
            )}
          </td>
        </>
      )}
    </tr>
  );
}

function Events({ cluster }: { cluster: ClusterState }) {
  const events = listEntries(cluster, (report) => report.events).slice(0, LOG_ROWS_MAX);
  return (
    <Card title="Recent events">
      {events.length === 0 ? (
        <Empty icon="pulse" title="No events">
          Elections, membership changes and warnings appear here.
        </Empty>
      ) : (
        <div class="short">
          <Table label="Recent events" columns={["Time", "Member", "Level", "Event"]}>
            {events.map(({ recordedAt, member, level, message }) => (
              <tr>
                <td class="nowrap muted">{formatTime(recordedAt)}</td>
                <td class="nowrap">{member}</td>
                <td>
                  <Badge tone={EVENT_TONES[level]}>{level}</Badge>
                </td>
                <td class="wide">{message}</td>
              </tr>
            ))}
          </Table>
        </div>
      )}
    </Card>
  );
}

function Membership() {
  const query = useCall("members", {}, POLL_MS);
  const isDegraded = query.error !== undefined || query.data?.members.some(({ isAlive }) => isAlive === false);
  return (
    <>
      <Header title="Cluster" about={`As seen from ${useSession().member}`} />
      <Card title="Members">
        <Loaded query={query}>
          {({ members, leader }) => (
            <Table label="Members" columns={["Name", "Role", "Client addresses"]}>
              {members.map(({ id, name, role, isAlive, clientAddresses }) => (
                <tr>
                  <th scope="row">{name || id}</th>
                  <td>
                    <RoleBadge
                      role={id === leader ? "leader" : role}
                      problem={isAlive === false ? ERROR_LABELS.unreachable : undefined}
                      isStale={query.error !== undefined}
                    />
                  </td>
                  <td>
                    <code>{clientAddresses.join(", ") || "–"}</code>
                  </td>
                </tr>
              ))}
            </Table>
          )}
        </Loaded>
        {isDegraded && <OutageAdvice />}
        <Footnote>Charts, events and slow requests cover all users, so they require the root role.</Footnote>
      </Card>
    </>
  );
}
