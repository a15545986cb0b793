/** A queue's jobs, by state or by error. */
import { Pager, SearchBox } from "../../../dashboard/ui/components/controls.tsx";
import {
  Button,
  Card,
  Empty,
  Footnote,
  LinkButton,
  Loaded,
  Notice,
  RelativeTime,
  Table,
  Tabs,
  Num,
} from "../../../dashboard/ui/components/layout.tsx";
import { withoutStackedMarks } from "../../../dashboard/ui/formats/bytes.ts";
import { formatCount, formatDuration, plural } from "../../../dashboard/ui/formats/units.ts";
import { POLL_MS } from "../../../dashboard/ui/limits.ts";
import { refresh, useCall } from "../../../dashboard/ui/state/query.ts";
import { linkWith, route } from "../../../dashboard/ui/state/route.ts";
import {
  Excerpt,
  formatAttempts,
  JobName,
  linkToQueue,
  NameLink,
  ProgressBar,
  showName,
  StateBadge,
  STATES,
  GroupCell,
  type Job,
  type QueueProps,
} from "./parts.tsx";
import { BulkButtons } from "./queue-dialogs.tsx";
import type { JobFilter, QueueName } from "../dashboard/protocol.ts";

const TABS = ["all", ...STATES];

export function Jobs({ queue, counts, canWrite }: QueueProps) {
  const { state: tab = "all", q: text, group, error, cursor } = route.use().params;
  const state = STATES.find((each) => each === tab);
  const filter: JobFilter = { state, text, group, error };
  const isFiltered = (text ?? group ?? error) !== undefined;
  // A search is too expensive to poll.
  const query = useCall("jobs", { ...queue, ...filter, cursor }, isFiltered ? undefined : POLL_MS);
  return (
    <Card>
      <div class="card-head">
        <Tabs label="State" param="state" options={TABS} current={state ?? "all"} counts={counts} />
        <div class="row">
          {canWrite && state && counts[state] > 0 && <BulkButtons queue={queue} filter={{ ...filter, state }} />}
        </div>
      </div>
      <div class="toolbar row">
        <SearchBox param="q" label="Search IDs, names, payloads, errors and groups" />
        {Object.entries({ group, error }).map(
          ([param, value]) =>
            value && (
              <a class="button filter" href={linkWith({ [param]: undefined, cursor: undefined })} title="Remove this filter">
                <span class="excerpt">
                  {param}: {showName(value)}
                </span>
                ×
              </a>
            ),
        )}
        {isFiltered && <Button onClick={refresh}>Refresh</Button>}
      </div>
      <Loaded query={query}>
        {({ jobs, exact, examined, cursor: next }) => {
          const isElsewhere = exact && state !== undefined && exact.state !== state;
          const rows = exact && !isElsewhere ? [exact, ...jobs.filter(({ id }) => id !== exact.id)] : jobs;
          const empty = (
            <Empty icon="queue" title={`No ${isFiltered ? "matching " : ""}${state ?? ""} jobs${next ? " so far" : ""}`} />
          );
          return (
            <>
              {isElsewhere && (
                <Footnote>
                  The job with this ID is <a href={linkToQueue(queue, { job: exact.id })}>{exact.state}</a>.
                </Footnote>
              )}
              <Table label="Jobs" columns={["Job", "State", "Group", "#Attempts", "#Duration", "Time"]} empty={empty}>
                {rows.map((job) => (
                  <JobRow key={job.id} queue={queue} job={job} />
                ))}
              </Table>
              {isFiltered && next && <Footnote>Searched {plural(examined, "job")}. The next page continues the search.</Footnote>}
              <Pager next={next} />
            </>
          );
        }}
      </Loaded>
    </Card>
  );
}

function JobRow({ queue, job }: { queue: QueueName; job: Job }) {
  const { id, state, data, error, progress, fraction } = job;
  const [event, time] = job.finishedAt
    ? ["finished", job.finishedAt]
    : state === "active"
      ? ["started", job.startedAt]
      : job.dueAt
        ? ["due", job.dueAt]
        : ["added", job.addedAt];
  return (
    <tr>
      <td class="wide">
        <JobName job={job} />
        <NameLink href={linkToQueue(queue, { job: id })} name={id} />
        <Excerpt text={data} />
        {state === "active" && progress && <Excerpt text={`progress: ${progress}`} />}
        {error && state !== "completed" && <Excerpt text={error} isError />}
      </td>
      <td>
        {state === "active" && fraction !== undefined && !job.isCanceling ? (
          <ProgressBar fraction={fraction} />
        ) : (
          <StateBadge job={job} />
        )}
      </td>
      <GroupCell queue={queue} group={job.group} />
      <Num label="Attempts">{formatAttempts(job)}</Num>
      <Num label="Duration">{formatDuration(job.durationMs)}</Num>
      <td class="nowrap">
        <span class="muted">{event}</span> <RelativeTime time={time} />
      </td>
    </tr>
  );
}

export function Failures({ queue, canWrite }: QueueProps) {
  const { cursor } = route.use().params;
  const empty = <Empty icon="queue" title="No failed jobs" />;
  return (
    <Card title="Failed jobs by error" actions={<Button onClick={refresh}>Refresh</Button>}>
      <Loaded query={useCall("failures", { ...queue, cursor })}>
        {({ groups: kinds, more, examined, cursor: next }) => (
          <>
            <Table label="Failures" columns={["Error", "#Jobs", "First", "Latest", ""]} empty={empty}>
              {kinds.map(({ pattern: error, count, firstAt, latest }) => (
                <tr key={error}>
                  <td class="wide">
                    <strong>{withoutStackedMarks(error)}</strong>
                    <Excerpt text={latest.error} isError />
                  </td>
                  <Num label="Jobs">{formatCount(count)}</Num>
                  <td data-label="First">
                    <RelativeTime time={firstAt} />
                  </td>
                  <td data-label="Latest">
                    <a href={linkToQueue(queue, { job: latest.id })}>
                      <RelativeTime time={latest.finishedAt} />
                    </a>
                  </td>
                  <td class="actions">
                    <LinkButton href={linkToQueue(queue, { state: "failed", error, cursor })}>Show</LinkButton>{" "}
                    {canWrite && <BulkButtons queue={queue} filter={{ state: "failed", error }} cursor={cursor} />}
                  </td>
                </tr>
              ))}
            </Table>
            {more && <Notice tone="warn">Only the {kinds.length} most recent kinds of error are listed.</Notice>}
            {(next ?? cursor) && (
              <Footnote>This page covers {plural(examined, "failed job")}. Later pages have older ones.</Footnote>
            )}
            <Pager next={next} />
          </>
        )}
      </Loaded>
    </Card>
  );
}
