/** What the queue screens share. */
import type { JobState, QueueCounts } from "../api.ts";
import { ActionButton } from "../../../dashboard/ui/components/controls.tsx";
import { Badge, Meter, type Tone } from "../../../dashboard/ui/components/layout.tsx";
import { showKey, textToKey, withoutStackedMarks } from "../../../dashboard/ui/formats/bytes.ts";
import { formatCount, formatDuration } from "../../../dashboard/ui/formats/units.ts";
import { call, type Json, type Result } from "../../../dashboard/ui/state/api.ts";
import { linkTo, type RouteParams } from "../../../dashboard/ui/state/route.ts";
import type { JobSummary, QueueName } from "../dashboard/protocol.ts";

/** Characters of the name of a queue, job or group, beyond which its middle is left out. */
const NAME_LENGTH_MAX = 64;

export type Job = Json<JobSummary>;
export type QueueProps = { queue: QueueName; canWrite: boolean } & Omit<Result<"queue">, "prefix">;

export const STATE_TONES: Record<JobState, Tone> = {
  waiting: "neutral",
  delayed: "warn",
  active: "info",
  completed: "good",
  failed: "bad",
  canceled: "neutral",
};
export const STATES = Object.keys(STATE_TONES) as JobState[];

export const linkToQueue = (queue: QueueName, params?: RouteParams) => linkTo("queues", { ...queue, ...params });
/** Escapes invisible characters, with which one name could pass for another. */
export const showFullName = (name: string) => showKey(textToKey(name));

export function showName(name: string): string {
  const chars = Array.from(showFullName(name));
  if (chars.length > NAME_LENGTH_MAX) chars.splice(NAME_LENGTH_MAX / 2, chars.length - NAME_LENGTH_MAX, "…");
  return chars.join("");
}

/** Includes the attempt that is running. */
export const formatAttempts = ({ state, attemptsMade, maxAttempts }: Job) =>
  `${formatCount(attemptsMade + Number(state === "active"))} of ${formatCount(maxAttempts)}`;

/** Infinity arrives as null. */
export const formatLimit = (limit: number | null | undefined) => (limit ? formatCount(limit) : "none");
export const formatRateLimit = (rate: { max: number | null; windowMs: number } | undefined) =>
  rate?.max ? `${formatCount(rate.max)} per ${formatDuration(rate.windowMs)}` : "none";

/** One line of stored text. */
export const Excerpt = ({ text, isError }: { text: string; isError?: boolean }) => (
  <small class={isError ? "excerpt error" : "excerpt"}>
    {isError ? withoutStackedMarks(text) : <code>{withoutStackedMarks(text)}</code>}
  </small>
);

export const NameLink = ({ href, name }: { href: string; name: string }) => (
  <a class="excerpt line" href={href} title={showFullName(name)}>
    <code>{showName(name)}</code>
  </a>
);

export const JobName = ({ job: { name } }: { job: Job }) =>
  name === undefined ? null : (
    <strong class="excerpt" title={showFullName(name)}>
      {showName(name)}
    </strong>
  );

export const GroupLink = ({ queue, group }: { queue: QueueName; group: string | undefined }) =>
  group === undefined ? <>–</> : <NameLink href={linkToQueue(queue, { state: "all", group })} name={group} />;

export const GroupCell = (props: { queue: QueueName; group: string | undefined }) => (
  <td class="label-cell" data-label="Group">
    <GroupLink {...props} />
  </td>
);

export const StateBadge = ({ job: { state, isCanceling, waitsFor } }: { job: Job }) => (
  <Badge tone={STATE_TONES[state]}>{isCanceling ? "canceling" : waitsFor ? `waiting for ${waitsFor}` : state}</Badge>
);

export const ProgressBar = ({ fraction }: { fraction: number }) => (
  <span class="row progress">
    <Meter fraction={fraction} /> {Math.floor(100 * fraction)}%
  </span>
);

export function QueueStatus({ counts: { isPaused, workers } }: { counts: Json<QueueCounts> }) {
  if (isPaused) return <Badge tone="warn">paused</Badge>;
  return workers === 0 ? <Badge tone="warn">no workers</Badge> : <Badge tone="good">running</Badge>;
}

export const PauseButton = ({ queue, isPaused }: { queue: QueueName; isPaused: boolean }) => (
  <ActionButton
    action={() => call("pauseQueue", { ...queue, isPaused: !isPaused })}
    done={`${isPaused ? "Resumed" : "Paused"} ${showName(queue.name)}`}
  >
    {isPaused ? "Resume" : "Pause"}
  </ActionButton>
);
