/** One job: its payload, options, progress, result, attempts, relatives and log. */
import type { ComponentChildren } from "preact";
import { describeStoredError } from "../../../client/stored-error.ts";
import type { Base64 } from "../../../dashboard/protocol.ts";
import { Value } from "../../../dashboard/ui/components/code.tsx";
import { download } from "../../../dashboard/ui/components/controls.tsx";
import {
  Badge,
  Button,
  Card,
  Empty,
  Facts,
  Footnote,
  Header,
  Loaded,
  RelativeTime,
  Pre,
  Table,
  type Children,
  type Tone,
} from "../../../dashboard/ui/components/layout.tsx";
import { encodeText } from "../../../host/text.ts";
import { fromBase64, toBase64, withoutStackedMarks } from "../../../dashboard/ui/formats/bytes.ts";
import { formatCount, formatDuration, formatTime } from "../../../dashboard/ui/formats/units.ts";
import { call, type Json } from "../../../dashboard/ui/state/api.ts";
import { useQuery } from "../../../dashboard/ui/state/query.ts";
import { linkTo } from "../../../dashboard/ui/state/route.ts";
import {
  formatAttempts,
  linkToQueue,
  NameLink,
  ProgressBar,
  showFullName,
  showName,
  STATE_TONES,
  StateBadge,
  type QueueProps,
} from "./parts.tsx";
import { JobButtons } from "./queue-dialogs.tsx";
import type { JobDetails } from "../dashboard/protocol.ts";
import { JOB_POLL_MS } from "../limits.ts";

type Props = { job: Json<JobDetails> };

export function JobView({ queue, id, canWrite }: QueueProps & { id: string }) {
  const load = async (signal: AbortSignal, previous: Partial<Props> | undefined): Promise<Partial<Props>> => {
    const { job } = await call("job", { ...queue, id, fingerprint: previous?.job?.fingerprint }, signal);
    return job ? { job: { ...job, values: job.values ?? previous?.job?.values } } : {};
  };
  const query = useQuery([queue, id], load, JOB_POLL_MS);
  const about = (
    <>
      <a href={linkTo("queues")}>Queues</a> · <a href={linkToQueue(queue)}>{showName(queue.name)}</a>
    </>
  );
  return (
    <>
      <Header title={showName(id)} about={about}>
        {canWrite && query.data?.job && <JobButtons queue={queue} job={query.data.job} />}
      </Header>
      <Loaded query={query}>
        {({ job }) =>
          job === undefined ? (
            <Card>
              <Empty icon="queue" title="No such job">
                It may have been removed, or have outlived the queue's retention.
              </Empty>
            </Card>
          ) : (
            <div class="stack job">
              <Card>
                <Facts
                  facts={{
                    Name: job.name && showName(job.name),
                    State: <StateBadge job={job} />,
                    Parent: job.parentAddress && <JobLink {...job.parentAddress} />,
                    Group: job.group && <a href={linkToQueue(queue, { group: job.group })}>{showName(job.group)}</a>,
                    "Deduplication key": job.key && showName(job.key),
                    Priority: job.priority,
                    Attempts: formatAttempts(job),
                    "Lost workers": job.stalls || undefined,
                    Duration: job.durationMs && formatDuration(job.durationMs),
                    ID: showName(id) === showFullName(id) ? undefined : <code>{showFullName(id)}</code>,
                  }}
                />
              </Card>
              <div class="halves">
                <div class="stack">
                  {job.progress && (
                    <Card title="Progress">
                      {job.fraction !== undefined && (
                        <div class="toolbar">
                          <ProgressBar fraction={job.fraction} />
                        </div>
                      )}
                      <Pre class="code wrap" label="Progress">
                        {withoutStackedMarks(job.progress)}
                      </Pre>
                    </Card>
                  )}
                  <JsonCard title="Payload" value={job.values!.data}>
                    None is stored. A payload of more than 1 KiB is discarded when its job completes.
                  </JsonCard>
                  {job.values!.result && <JsonCard title="Result" value={job.values!.result} />}
                  <Card title="Options">
                    <Value value={toBase64(encodeText(job.options))} format="JSON" />
                  </Card>
                </div>
                <div class="stack">
                  <Card title="Timeline">
                    <Timeline job={job} />
                  </Card>
                  {job.childCount > 0 && <ChildrenCard job={job} />}
                  {job.logCount > 0 && <LogCard job={job} />}
                </div>
              </div>
            </div>
          )
        }
      </Loaded>
    </>
  );
}

const JobLink = ({ name, namespace, id }: NonNullable<JobDetails["parentAddress"]>) => (
  <NameLink href={linkToQueue({ name, namespace }, { job: id })} name={id} />
);

function ChildrenCard({ job: { children, childCount } }: Props) {
  const more = childCount > children.length ? `${formatCount(childCount - children.length)} more are not shown.` : undefined;
  return (
    <Card title="Children">
      <Table label="Children" columns={["Job", "Queue", "State"]} more={more}>
        {children.map(({ state, ...child }) => (
          <tr>
            <td class="wide">
              <JobLink {...child} />
            </td>
            <td data-label="Queue">{showName(child.name)}</td>
            <td>
              <Badge tone={state === "pending" || state === "ignored" ? "neutral" : STATE_TONES[state]}>{state}</Badge>
            </td>
          </tr>
        ))}
      </Table>
    </Card>
  );
}

function LogCard({ job: { logRows, logCount } }: Props) {
  return (
    <Card title="Log">
      <Pre class="code wrap" label="Log">
        {withoutStackedMarks(logRows.join("\n"))}
      </Pre>
      {logCount > logRows.length && <Footnote>These are the newest of {formatCount(logCount)} rows.</Footnote>}
    </Card>
  );
}

function JsonCard({ title, value, children }: Children & { title: string; value: Base64 }) {
  const save = () => download(`${title.toLowerCase()}.json`, [fromBase64(value) as BlobPart]);
  return (
    <Card title={title} actions={value && <Button onClick={save}>Download</Button>}>
      {value ? <Value value={value} format="JSON" /> : <Footnote>{children}</Footnote>}
    </Card>
  );
}

function Step({ tone, title, time, children }: Children & { tone: Tone; title: ComponentChildren; time?: string | undefined }) {
  return (
    <li>
      <i class={`dot ${tone}`} />
      <div class="row between">
        <strong>{title}</strong>
        {time && (
          <span class="muted">
            {formatTime(time)} · <RelativeTime time={time} />
          </span>
        )}
      </div>
      {children}
    </li>
  );
}

const formatSpan = (from: string, to: string) => formatDuration(Math.max(0, Date.parse(to) - Date.parse(from)));

/** Attempts have no numbers, because a manual retry restarts the count and a lost run does not count. */
function Timeline({ job }: Props) {
  const { state, errors, addedAt, startedAt, dueAt, finishedAt, durationMs, attemptsMade, stalls, waitReason } = job;
  const hasLastRun = startedAt !== undefined && startedAt !== errors.at(-1)?.startedAt;
  const omitted = attemptsMade + stalls - errors.length - Number(state === "completed");
  return (
    <ol class="timeline">
      <Step tone="neutral" title="Added" time={addedAt} />
      {omitted > 0 && errors.length > 0 && <Step tone="neutral" title="Earlier attempts are not kept" />}
      {errors.map((error) => (
        <Step tone="bad" title={`Attempt failed after ${formatSpan(error.startedAt, error.failedAt)}`} time={error.failedAt}>
          {error.worker && (
            <p class="muted">
              on <code>{showName(error.worker)}</code>
            </p>
          )}
          <p class="error">{withoutStackedMarks(describeStoredError(error))}</p>
          {error.stack && (
            <Pre class="code wrap muted" label="Stack trace">
              {withoutStackedMarks(error.stack)}
            </Pre>
          )}
        </Step>
      ))}
      {(hasLastRun || state === "active") && <Step tone="info" title="Started" time={startedAt} />}
      <Step
        tone={STATE_TONES[state]}
        time={finishedAt ?? dueAt}
        title={
          {
            waiting: `Waiting for ${waitReason}`,
            delayed: `Waiting for ${waitReason}`,
            active: ["Running for ", <RelativeTime time={startedAt} isElapsed />],
            completed: `Completed in ${formatDuration(durationMs)}`,
            failed: "Failed",
            canceled: "Canceled",
          }[state]
        }
      />
    </ol>
  );
}
