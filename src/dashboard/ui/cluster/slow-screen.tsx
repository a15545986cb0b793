/** The slow requests of all members, and where their time went. */
import { SearchBox } from "../components/controls.tsx";
import { Badge, Card, Empty, Header, Loaded, Table, Num } from "../components/layout.tsx";
import { formatDuration, formatTime, plural } from "../formats/units.ts";
import { LOG_ROWS_MAX } from "../limits.ts";
import { route } from "../state/route.ts";
import { listEntries, useCluster, type ClusterState } from "./diagnostics.ts";

const PHASES = [
  ["queueMs", "Queueing"],
  ["syncMs", "Disk sync"],
  ["replicationMs", "Replication"],
  ["applyMs", "Apply"],
] as const;

export function SlowScreen() {
  return (
    <>
      <Header title="Slow requests" about="Where the time went, on every member">
        {PHASES.map(([, name], at) => (
          <span class="legend muted">
            <i class={`swatch phase-${at}`} /> {name}
          </span>
        ))}
        <SearchBox param="q" label="Filter by time, member or key" />
      </Header>
      <Card>
        <Loaded query={useCluster()}>{(cluster) => <SlowRequests cluster={cluster} />}</Loaded>
      </Card>
    </>
  );
}

function SlowRequests({ cluster }: { cluster: ClusterState }) {
  const { q = "" } = route.use().params;
  const requests = listEntries(cluster, (report) => report.slowRequests)
    .filter(({ recordedAt, member, operation, key, user }) =>
      [formatTime(recordedAt), member, operation, key, user].join(" ").includes(q),
    )
    .slice(0, LOG_ROWS_MAX);
  if (requests.length === 0 && q !== "")
    return (
      <Empty icon="search" title="No matching requests">
        Members keep only their latest slow requests. Older ones are in their logs.
      </Empty>
    );
  if (requests.length === 0)
    return (
      <Empty icon="clock" title="No slow requests">
        No request has exceeded the threshold since the members started. Set it with <code>slowRequestMs</code> or{" "}
        <code>--slow-request</code>.
      </Empty>
    );
  return (
    <Table
      label="Slow requests"
      columns={["Time", "Member", "Request", "#Latency", "Breakdown", ...PHASES.map(([, name]) => `#${name}`)]}
    >
      {requests.map((request) => (
        <tr>
          <td class="nowrap muted">{formatTime(request.recordedAt)}</td>
          <td class="nowrap">{request.member}</td>
          <td class="clipped" title={request.key}>
            <Badge>{request.operation}</Badge> {request.error && <Badge tone="bad">{request.error}</Badge>}{" "}
            <code>{request.key}</code>
            <small>
              {[
                request.user && `by ${request.user}`,
                request.count > 1 && `batch of ${request.count}`,
                request.suppressed > 0 && `${plural(request.suppressed, "earlier request")} not logged`,
              ]
                .filter(Boolean)
                .join(" · ")}
            </small>
          </td>
          <Num>
            <strong>{formatDuration(request.durationMs)}</strong>
          </Num>
          <td>
            <span class="meter">
              {PHASES.map(([field], at) => (
                <i class={`phase-${at}`} style={{ flexGrow: String(100 * request[field]) }} />
              ))}
            </span>
          </td>
          {PHASES.map(([field]) => (
            <td class={request[field] < request.durationMs / 4 ? "number muted" : "number"}>{formatDuration(request[field])}</td>
          ))}
        </tr>
      ))}
    </Table>
  );
}
