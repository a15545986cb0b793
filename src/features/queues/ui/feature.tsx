/** The overview of all queues, and the page of one. */
import { useLayoutEffect } from "preact/hooks";
import { WINDOWS_MS } from "../../../dashboard/ui/cluster/chart.tsx";
import { DialogButton } from "../../../dashboard/ui/components/controls.tsx";
import {
  Empty,
  Header,
  Loaded,
  Notice,
  RelativeTime,
  Tabs,
  Tile,
  Num,
  TableCard,
} from "../../../dashboard/ui/components/layout.tsx";
import { textToKey } from "../../../dashboard/ui/formats/bytes.ts";
import { formatCount, plural } from "../../../dashboard/ui/formats/units.ts";
import { POLL_MS } from "../../../dashboard/ui/limits.ts";
import type { Result } from "../../../dashboard/ui/state/api.ts";
import { useCall } from "../../../dashboard/ui/state/query.ts";
import { linkTo, route } from "../../../dashboard/ui/state/route.ts";
import { coversPrefix, useSession } from "../../../dashboard/ui/state/session.ts";
import { ActivityCharts } from "./activity-charts.tsx";
import { JobView } from "./job-page.tsx";
import { Failures, Jobs } from "./job-lists.tsx";
import { formatLimit, formatRateLimit, linkToQueue, NameLink, PauseButton, QueueStatus, showName, STATES } from "./parts.tsx";
import { LimitsDialog } from "./queue-dialogs.tsx";
import { Groups, Schedules, Workers } from "./queue-tables.tsx";
import type { UiFeature } from "../../../dashboard/ui/components/slot.tsx";
import type { QueueName } from "../dashboard/protocol.ts";

const COLUMNS = ["Name", "Status", "#Longest wait", ...STATES.map((state) => `#${state[0]!.toUpperCase()}${state.slice(1)}`), ""];
const VIEWS = { jobs: Jobs, failures: Failures, groups: Groups, schedules: Schedules, workers: Workers };

export const QUEUE_UI: UiFeature = {
  screen: { id: "queues", title: "Queues", icon: "queue", shortcut: "q", Screen: QueuesScreen },
};

function QueuesScreen() {
  const { name, namespace = "", job } = route.use().params;
  // The link that had the focus is gone.
  useLayoutEffect(() => {
    scrollTo(0, 0);
    document.querySelector("main")!.focus({ preventScroll: true });
  }, [name, namespace, job]);
  return name ? <QueuePage queue={{ name, namespace }} /> : <Overview />;
}

function Overview() {
  const query = useCall("queues", {}, POLL_MS);
  const empty = (
    <Empty icon="queue" title="No queues" example={'await engine.queue("mail").add({ to: "ann@example.com" })'}>
      A queue appears here once it has a job or a worker.
    </Empty>
  );
  const more = ["There are more queues, which the totals omit. ", <code>d-engine queue list</code>, " shows them."];
  return (
    <>
      <Header title="Queues" about="Jobs by state, in all namespaces" />
      {query.data !== undefined && query.data.queues.length > 0 && <Totals {...query.data} />}
      <TableCard query={query} label="Queues" columns={COLUMNS} empty={empty} more={more}>
        {({ queues }) => queues.map((info) => <QueueRow key={info.prefix} info={info} />)}
      </TableCard>
    </>
  );
}

function Totals({ queues }: Result<"queues">) {
  const sum = (field: "waiting" | "delayed" | "active" | "failed" | "workers") =>
    queues.reduce((total, queue) => total + queue[field], 0);
  const oldest = queues.flatMap(({ oldestWaitingAt }) => oldestWaitingAt ?? []).toSorted()[0];
  return (
    <dl class="tiles">
      <Tile name="Waiting" value={formatCount(sum("waiting"))}>
        and {formatCount(sum("delayed"))} delayed
      </Tile>
      <Tile name="Longest wait" value={<RelativeTime time={oldest} isElapsed />}>
        of a job that is due
      </Tile>
      <Tile name="Active" value={formatCount(sum("active"))}>
        on {plural(sum("workers"), "worker")}
      </Tile>
      <Tile name="Failed" value={formatCount(sum("failed"))}>
        in {plural(queues.filter(({ failed }) => failed > 0).length, "queue")}
      </Tile>
    </dl>
  );
}

function QueueRow({ info }: { info: Result<"queues">["queues"][number] }) {
  const { name, namespace, prefix, isPaused, oldestWaitingAt } = info;
  const queue = { name, namespace };
  return (
    <tr>
      <th scope="row">
        <NameLink href={linkToQueue(queue)} name={name} />
        {namespace && <small class="excerpt">in {showName(namespace)}</small>}
      </th>
      <td>
        <QueueStatus counts={info} />
      </td>
      <Num label="longest wait">
        <RelativeTime time={oldestWaitingAt} isElapsed />
      </Num>
      {STATES.map((state) => (
        <td data-label={state} class="number muted">
          {info[state] === 0 ? (
            0
          ) : (
            <a class={state === "failed" ? "error" : undefined} href={linkToQueue(queue, { state })}>
              {formatCount(info[state])}
            </a>
          )}
        </td>
      ))}
      <td class="actions">
        {coversPrefix(useSession().writable, textToKey(prefix)) && <PauseButton queue={queue} isPaused={isPaused} />}
      </td>
    </tr>
  );
}

function QueuePage({ queue }: { queue: QueueName }) {
  const { job, tab = "jobs", last = "5m" } = route.use().params;
  const { writable } = useSession();
  const View = Object.hasOwn(VIEWS, tab) ? VIEWS[tab as keyof typeof VIEWS] : Jobs;
  return (
    <Loaded query={useCall("queue", queue, POLL_MS)}>
      {({ prefix, counts, settings }) => {
        const props = { queue, counts, settings, canWrite: coversPrefix(writable, textToKey(prefix)) };
        if (job) return <JobView {...props} id={job} />;
        const { globalConcurrency: concurrency, rateLimit } = settings;
        const about = (
          <>
            <a href={linkTo("queues")}>Queues</a>
            {queue.namespace && ` · in ${showName(queue.namespace)}`} · <QueueStatus counts={counts} />
            {concurrency && ` · ${formatLimit(concurrency)} at a time`}
            {rateLimit?.max && ` · ${formatRateLimit(rateLimit)}`}
            {counts.oldestWaitingAt && [" · longest wait ", <RelativeTime time={counts.oldestWaitingAt} isElapsed />]}
          </>
        );
        return (
          <>
            <Header title={showName(queue.name)} about={about}>
              <Tabs label="Time range" param="last" options={[...WINDOWS_MS.keys()]} current={last} />
              {props.canWrite && (
                <>
                  <DialogButton opens={<LimitsDialog {...{ queue, concurrency, rateLimit }} />}>Limits</DialogButton>
                  <PauseButton queue={queue} isPaused={counts.isPaused} />
                </>
              )}
            </Header>
            {counts.workers === 0 && STATES.every((state) => counts[state] === 0) && (
              <Notice tone="info">There are no jobs and no workers under this name. Check its spelling and its namespace.</Notice>
            )}
            <ActivityCharts queue={queue} last={last} />
            <div class="row">
              <Tabs
                label="View"
                param="tab"
                options={Object.keys(VIEWS)}
                current={tab}
                counts={{ failures: counts.failed, workers: counts.workers }}
              />
            </div>
            <View {...props} />
          </>
        );
      }}
    </Loaded>
  );
}
