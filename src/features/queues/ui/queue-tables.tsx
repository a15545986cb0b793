/** A queue's groups, schedules and workers. */
import type { ComponentChildren } from "preact";
import { ActionButton, Dialog, DialogButton, Pager } from "../../../dashboard/ui/components/controls.tsx";
import { Badge, Card, Empty, Loaded, RelativeTime, Table, Num } from "../../../dashboard/ui/components/layout.tsx";
import { formatCount, formatDuration } from "../../../dashboard/ui/formats/units.ts";
import { POLL_MS } from "../../../dashboard/ui/limits.ts";
import { call, type Result } from "../../../dashboard/ui/state/api.ts";
import { useCall } from "../../../dashboard/ui/state/query.ts";
import { route } from "../../../dashboard/ui/state/route.ts";
import { Excerpt, formatLimit, formatRateLimit, GroupLink, linkToQueue, showName, GroupCell, type QueueProps } from "./parts.tsx";
import { LimitsDialog, PauseGroupDialog } from "./queue-dialogs.tsx";
import type { WithCursor } from "../../../dashboard/protocol.ts";

function Listing<Name extends "groups" | "jobSchedules" | "workers">(props: {
  queue: QueueProps["queue"];
  name: Name;
  label: string;
  example: string;
  columns: readonly string[];
  children: (page: Result<Name>) => ComponentChildren[];
}) {
  const { queue, name, label, example, columns, children } = props;
  return (
    <Card>
      <Loaded query={useCall(name, { ...queue, cursor: route.use().params.cursor }, POLL_MS)}>
        {(page) => (
          <>
            <Table label={label} columns={columns} empty={<Empty icon="queue" title={`No ${label}`} example={example} />}>
              {children(page)}
            </Table>
            <Pager next={(page as WithCursor).cursor} />
          </>
        )}
      </Loaded>
    </Card>
  );
}

function GroupStatus({ isPaused, running, waiting }: { isPaused: boolean; running: number; waiting: number }) {
  if (isPaused) return <Badge tone="warn">paused</Badge>;
  return running > 0 ? <Badge tone="good">running</Badge> : <Badge>{waiting > 0 ? "waiting" : "idle"}</Badge>;
}

export function Groups({ queue, settings, canWrite }: QueueProps) {
  const columns = ["Group", "Status", "#Waiting", "#Running", "#Concurrency limit", "#Rate limit", ""];
  return (
    <Listing queue={queue} name="groups" label="groups" columns={columns} example="await queue.add(data, { group: tenantId })">
      {({ groups }) =>
        groups.map(({ name: group, waiting, running, concurrency, rateLimit, isPaused, resumesAt }) => {
          // Only the limits in effect are known. Those that equal the queue's should go on following it.
          const ownLimits = {
            concurrency: concurrency === settings.groupConcurrency ? undefined : concurrency,
            rateLimit: JSON.stringify(rateLimit) === JSON.stringify(settings.groupRateLimit) ? undefined : rateLimit,
          };
          return (
            <tr key={group}>
              <th scope="row">
                <GroupLink queue={queue} group={group} />
              </th>
              <td class="nowrap">
                <GroupStatus isPaused={isPaused} running={running} waiting={waiting} />{" "}
                {resumesAt && (
                  <span class="muted">
                    resumes <RelativeTime time={resumesAt} />
                  </span>
                )}
              </td>
              <Num label="Waiting">{formatCount(waiting)}</Num>
              <Num label="Running">{formatCount(running)}</Num>
              <Num label="Concurrency limit">{formatLimit(concurrency)}</Num>
              <Num label="Rate limit">{formatRateLimit(rateLimit)}</Num>
              <td class="actions">
                {canWrite && (
                  <>
                    <DialogButton opens={<LimitsDialog queue={queue} group={group} {...ownLimits} />}>Limits</DialogButton>{" "}
                    {isPaused ? (
                      <ActionButton
                        action={() => call("pauseGroup", { ...queue, group, forMs: 0 })}
                        done={`Resumed ${showName(group)}`}
                      >
                        Resume
                      </ActionButton>
                    ) : (
                      <DialogButton opens={<PauseGroupDialog queue={queue} group={group} />}>Pause</DialogButton>
                    )}
                  </>
                )}
              </td>
            </tr>
          );
        })
      }
    </Listing>
  );
}

const SKIP_LABELS = { overlap: "job unfinished", full: "queue full", missed: "missed" };

export function Schedules({ queue, canWrite }: QueueProps) {
  const columns = ["Schedule", "When", "Group", "Next job", "Last job", "#Skipped", ""];
  const example = 'await queue.upsertSchedule("weekly", "0 9 * * 1", data)';
  return (
    <Listing queue={queue} name="jobSchedules" label="schedules" columns={columns} example={example}>
      {({ schedules }) =>
        schedules.map((schedule) => {
          const { name, data, when, timeZone = "UTC", group, isPaused, nextAt, lastJobId, skipped, lastSkipReason } = schedule;
          const target = { ...queue, schedule: name };
          const toggle = () => call("pauseJobSchedule", { ...target, isPaused: !isPaused });
          const remove = () => call("removeJobSchedule", target).then(() => `Removed ${showName(name)}`);
          const confirm = (
            <Dialog title={`Remove ${showName(name)}?`} confirm="Remove" isDestructive action={remove}>
              <p>Its jobs remain. An application that upserts or declares the schedule creates it again.</p>
            </Dialog>
          );
          return (
            <tr key={`${schedule.isBullmq} ${name}`}>
              <td class="wide">
                <code class="excerpt">
                  <strong>{showName(name)}</strong>
                </code>
                <Excerpt text={data} />
                {schedule.isDeclared && <small>Declared in code, so it can be paused but not removed.</small>}
                {schedule.isBullmq && <small>A job scheduler of BullMQ, which only its API can change.</small>}
              </td>
              <td class="owner">
                {typeof when === "string" ? (
                  <>
                    <code>{showName(when)}</code> <small>{showName(timeZone)}</small>
                  </>
                ) : (
                  `Every ${formatDuration(when.everyMs ?? undefined)}`
                )}
              </td>
              <GroupCell queue={queue} group={group} />
              <td data-label="Next job">{isPaused ? <Badge tone="warn">paused</Badge> : <RelativeTime time={nextAt} />}</td>
              <td data-label="Last job">{lastJobId ? <a href={linkToQueue(queue, { job: lastJobId })}>Open</a> : "–"}</td>
              <Num label="Skipped">
                {formatCount(skipped)} {lastSkipReason && <Badge tone="warn">{SKIP_LABELS[lastSkipReason]}</Badge>}
              </Num>
              <td class="actions">
                {canWrite && !schedule.isBullmq && (
                  <>
                    <ActionButton action={() => call("runJobSchedule", target)} done={`Added a job of ${showName(name)}`}>
                      Run now
                    </ActionButton>{" "}
                    <ActionButton action={toggle} done={`${isPaused ? "Resumed" : "Paused"} ${showName(name)}`}>
                      {isPaused ? "Resume" : "Pause"}
                    </ActionButton>{" "}
                    {!schedule.isDeclared && <DialogButton opens={confirm}>Remove</DialogButton>}
                  </>
                )}
              </td>
            </tr>
          );
        })
      }
    </Listing>
  );
}

export function Workers({ queue }: QueueProps) {
  const columns = ["Worker", "Status", "#Active", "#Concurrency", "Started"];
  return (
    <Listing queue={queue} name="workers" label="workers" columns={columns} example="queue.work((job) => send(job.data))">
      {({ workers }) =>
        workers.map(({ id, owner, state, active, concurrency, startedAt }) => (
          <tr key={id}>
            <td class="wide">
              <strong class="excerpt">{showName(owner)}</strong>
              <Excerpt text={`lease ${id}`} />
            </td>
            <td>
              <Badge tone={({ running: "good", closing: "warn", dead: "bad" } as const)[state]}>{state}</Badge>
            </td>
            <Num label="Active">{formatCount(active)}</Num>
            <Num label="Concurrency">{concurrency ?? "–"}</Num>
            <td data-label="Started">
              <RelativeTime time={startedAt} />
            </td>
          </tr>
        ))
      }
    </Listing>
  );
}
