/** Schedules and their recent runs. */
import { describeStoredError } from "../../../client/stored-error.ts";
import { ActionButton, SearchBox } from "../../../dashboard/ui/components/controls.tsx";
import {
  Badge,
  Card,
  Empty,
  Facts,
  Footnote,
  Header,
  Loaded,
  RelativeTime,
  Table,
  LinkButton,
  Notice,
  Num,
  type Tone,
} from "../../../dashboard/ui/components/layout.tsx";
import { textToKey } from "../../../dashboard/ui/formats/bytes.ts";
import { formatCount, formatDuration, formatTime, plural } from "../../../dashboard/ui/formats/units.ts";
import { POLL_MS } from "../../../dashboard/ui/limits.ts";
import { call, type Json } from "../../../dashboard/ui/state/api.ts";
import { useCall } from "../../../dashboard/ui/state/query.ts";
import { linkTo, route } from "../../../dashboard/ui/state/route.ts";
import { coversPrefix, useSession } from "../../../dashboard/ui/state/session.ts";
import type { TaskRun } from "../../locks/api.ts";
import type { ScheduleInfo } from "../api.ts";
import type { UiFeature } from "../../../dashboard/ui/components/slot.tsx";
import { TASKS_POLL_MS } from "../limits.ts";

type Props = { schedule: Json<ScheduleInfo> };

const COLUMNS = ["Name", "Status", "When", "Recent runs", "Last run", "Next run", ""];
const EXAMPLE = 'engine.schedule("tasks/report", "0 3 * * *", sendReport)';
const MORE = "There are more schedules. Filter by prefix to see them.";
const RUN_TONES: Record<TaskRun["outcome"], Tone> = {
  running: "info",
  succeeded: "good",
  failed: "bad",
  lost: "warn",
  skipped: "neutral",
};

export const TASK_UI: UiFeature = {
  screen: { id: "schedules", title: "Schedules", icon: "calendar", shortcut: "s", Screen: SchedulesScreen },
  clusterNotice: FailingSchedules,
};

function FailingSchedules() {
  const schedules = useCall("schedules", { prefix: "" }, TASKS_POLL_MS).data?.schedules ?? [];
  const [first, ...others] = schedules.filter(({ consecutiveFailures, isPaused }) => consecutiveFailures > 0 && !isPaused);
  if (first === undefined) return null;
  const andOthers = others.length > 0 && `and of ${plural(others.length, "other schedule")}`;
  return (
    <Notice tone="warn" action={<LinkButton href={linkTo("schedules")}>Show schedules</LinkButton>}>
      The last run of <strong>{first.name}</strong> {andOthers} failed.
    </Notice>
  );
}

/** A healthy singleton is only a lock. */
function FailingSingletons({ prefix }: { prefix: string }) {
  const failing = useCall("locks", { prefix }, POLL_MS).data?.locks.filter(({ lastFailure }) => lastFailure) ?? [];
  if (failing.length === 0) return null;
  return (
    <Card title="Singletons that have failed recently">
      <Table label="Singletons" columns={["Name", "Status", "#Failures", "Last failure", "Error"]}>
        {failing.map(({ name, failures, lastFailure }) => (
          <tr key={name}>
            <th scope="row">
              <code>{name}</code>
            </th>
            <td>
              <Badge tone={RUN_TONES[lastFailure!.outcome]}>{lastFailure!.outcome === "lost" ? "moved" : "failing"}</Badge>
            </td>
            <Num label="Failures">{formatCount(failures)}</Num>
            <td data-label="Last failure">
              <RelativeTime time={lastFailure!.startedAt} />
            </td>
            <td class="wide">{describeStoredError(lastFailure!.error)}</td>
          </tr>
        ))}
      </Table>
    </Card>
  );
}

function SchedulesScreen() {
  const { name, prefix = "" } = route.use().params;
  const query = useCall("schedules", { prefix: name ?? prefix }, POLL_MS);
  const selected = query.data?.schedules.find((schedule) => schedule.name === name);
  const empty = (
    <Empty icon="calendar" title={name || prefix ? "No matching schedules" : "No scheduled tasks"} example={EXAMPLE}>
      A task appears here once a replica has called schedule(). The schedules of a queue, and BullMQ's job schedulers, are on{" "}
      <a href={linkTo("queues")}>their queue's page</a>.
    </Empty>
  );
  return (
    <>
      <Header title="Schedules" about="Each occurrence runs on one replica">
        {name ? (
          <LinkButton href={linkTo("schedules")}>All schedules</LinkButton>
        ) : (
          <SearchBox param="prefix" label="Filter by prefix" />
        )}
      </Header>
      {name === undefined && <FailingSingletons prefix={prefix} />}
      <Card
        title={selected && [<code>{name}</code>, " ", <Status schedule={selected} />]}
        actions={selected && <Actions schedule={selected} />}
      >
        <Loaded query={query}>
          {({ schedules, cursor, isIncomplete }) =>
            selected ? (
              <Runs schedule={selected} />
            ) : (
              <Table label="Schedules" columns={COLUMNS} empty={empty} more={(cursor || isIncomplete) && MORE}>
                {schedules.map((schedule) => (
                  <ScheduleRow key={schedule.name} schedule={schedule} />
                ))}
              </Table>
            )
          }
        </Loaded>
      </Card>
    </>
  );
}

function Status({ schedule: { isPaused, replicas, consecutiveFailures, isRunning } }: Props) {
  if (isPaused) return <Badge tone="warn">paused</Badge>;
  if (replicas === 0) return <Badge tone="warn">no replicas</Badge>;
  if (consecutiveFailures > 0) return <Badge tone="bad">failing</Badge>;
  return isRunning ? <Badge tone="info">running</Badge> : <Badge tone="good">scheduled</Badge>;
}

function When({ schedule: { cron, timeZone = "UTC", everyMs } }: Props) {
  return cron === undefined ? (
    <>Every {formatDuration(everyMs)}</>
  ) : (
    <>
      <code>{cron}</code> <span class="muted">{timeZone}</span>
    </>
  );
}

function Actions({ schedule: { name, isPaused, replicas } }: Props) {
  if (!coversPrefix(useSession().writable, textToKey(`${name}/`))) return null;
  return (
    <>
      {replicas > 0 && (
        <ActionButton action={() => call("runSchedule", { name })} done={`Requested a run of ${name}`}>
          Run now
        </ActionButton>
      )}{" "}
      <ActionButton
        action={() => call("pauseSchedule", { name, isPaused: !isPaused })}
        done={`${isPaused ? "Resumed" : "Paused"} ${name}`}
      >
        {isPaused ? "Resume" : "Pause"}
      </ActionButton>
    </>
  );
}

function ScheduleRow({ schedule }: Props) {
  const { name, runs, nextAt, consecutiveFailures, lastFailure } = schedule;
  return (
    <tr>
      <th scope="row">
        <a href={linkTo("schedules", { name })}>
          <code>{name}</code>
        </a>
        {consecutiveFailures > 0 && <small class="error">{describeStoredError(lastFailure?.error)}</small>}
      </th>
      <td>
        <Status schedule={schedule} />
      </td>
      <td class="nowrap">
        <When schedule={schedule} />
      </td>
      <td>
        <span class="runs" role="img" aria-label={runs.map(({ outcome }) => outcome).join(", ") || "none"}>
          {runs.length === 0
            ? "–"
            : runs
                .toReversed()
                .map(({ outcome, startedAt }) => <i class={RUN_TONES[outcome]} title={`${formatTime(startedAt)}: ${outcome}`} />)}
        </span>
      </td>
      <td data-label="Last run">
        <RelativeTime time={runs[0]?.startedAt} />
      </td>
      <td data-label="Next run">
        <RelativeTime time={nextAt} />
      </td>
      <td class="actions">
        <Actions schedule={schedule} />
      </td>
    </tr>
  );
}

function Runs({ schedule }: Props) {
  const { runs, nextAt, lastSuccessAt, owner, replicas, totals } = schedule;
  const empty = <Footnote>This schedule has not run yet.</Footnote>;
  return (
    <>
      <Facts
        facts={{
          When: <When schedule={schedule} />,
          "Next run": formatTime(nextAt),
          "Last success": formatTime(lastSuccessAt),
          Owner: owner,
          Replicas: replicas,
          Succeeded: formatCount(totals.succeeded),
          "Failed or lost": formatCount(totals.failed + totals.lost),
        }}
      />
      <Table label="Recent runs" columns={["Started", "Outcome", "#Duration", "Replica", "Error"]} empty={empty}>
        {runs.map((run) => (
          <tr>
            <td class="nowrap">{formatTime(run.startedAt)}</td>
            <td class="nowrap">
              <Badge tone={RUN_TONES[run.outcome]}>{run.outcome}</Badge> {run.isManual && <Badge>manual</Badge>}
            </td>
            <Num>{formatDuration(run.durationMs)}</Num>
            <td class="nowrap">{run.owner}</td>
            <td class="wide">{describeStoredError(run.error)}</td>
          </tr>
        ))}
      </Table>
    </>
  );
}
