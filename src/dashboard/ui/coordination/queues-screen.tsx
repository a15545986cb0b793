/** Job queues, and the jobs of one of them. */
import { describeStoredError } from "../../../client/stored-error.ts";
import type { QueueInfo as Info } from "../../../client/inspection.ts";
import { ActionButton, Pager } from "../components/controls.tsx";
import {
  Badge,
  Card,
  Empty,
  Footnote,
  Header,
  Loaded,
  Notice,
  RelativeTime,
  Table,
  Tabs,
  LinkButton,
} from "../components/layout.tsx";
import { textToKey } from "../formats/bytes.ts";
import { formatCount, formatTime } from "../formats/units.ts";
import { POLL_MS } from "../limits.ts";
import { call } from "../state/api.ts";
import { useCall } from "../state/query.ts";
import { linkTo, route } from "../state/route.ts";
import { coversPrefix, useSession } from "../state/session.ts";

type QueueInfo = Omit<Info, "oldestWaitingAt">;

const STATES = ["waiting", "delayed", "active", "completed", "failed"] as const;
const TIME_COLUMNS = { waiting: "Added", delayed: "Due", active: "Added", completed: "Finished", failed: "Failed" };

const useCanWrite = ({ prefix }: QueueInfo) => coversPrefix(useSession().writable, textToKey(prefix));

export function QueuesScreen() {
  const { name, namespace = "" } = route.use().params;
  const query = useCall("queues", {}, POLL_MS);
  const selected = query.data?.queues.find((queue) => queue.name === name && queue.namespace === namespace);
  return (
    <>
      <Header title="Queues" about="Job counts, failures and retries">
        {selected && <LinkButton href={linkTo("queues")}>All queues</LinkButton>}
      </Header>
      {name && query.data && !selected && <Notice tone="warn">The queue {name} was not found.</Notice>}
      <Card>
        <Loaded query={query}>
          {({ queues, cursor, isIncomplete }) =>
            queues.length === 0 ? (
              <Empty icon="queue" title="No queues" example={'await engine.queue("mail").add({ to: "ann@example.com" })'}>
                A queue appears here once it has a job or a worker.
              </Empty>
            ) : (
              <>
                <Table
                  label="Queues"
                  columns={["Name", "Status", "#Workers", "#Waiting", "#Delayed", "#Active", "#Completed", "#Failed", ""]}
                >
                  {(selected ? [selected] : queues).map((queue) => (
                    <QueueRow key={queue.prefix} queue={queue} />
                  ))}
                </Table>
                {(cursor || isIncomplete) && !selected && (
                  <Footnote>
                    There are more queues. <code>d-engine queue list</code> shows them.
                  </Footnote>
                )}
              </>
            )
          }
        </Loaded>
      </Card>
      {selected && <Jobs queue={selected} />}
    </>
  );
}

function QueueRow({ queue }: { queue: QueueInfo }) {
  const { name, namespace, isPaused, workers, failed } = queue;
  return (
    <tr>
      <th scope="row">
        <a href={linkTo("queues", { name, namespace, state: failed > 0 ? "failed" : "waiting" })}>
          <code>{name}</code>
        </a>
        {namespace && <small>in {namespace}</small>}
      </th>
      <td>
        {isPaused || workers === 0 ? (
          <Badge tone="warn">{isPaused ? "paused" : "no workers"}</Badge>
        ) : (
          <Badge tone="good">running</Badge>
        )}
      </td>
      <td class="number" data-label="workers">
        {workers}
      </td>
      {STATES.map((state) => (
        <td data-label={state} class={`number ${queue[state] === 0 ? "muted" : state === "failed" ? "error" : ""}`}>
          {formatCount(queue[state])}
        </td>
      ))}
      <td class="actions">
        {useCanWrite(queue) && (
          <ActionButton
            action={() => call("pauseQueue", { name, namespace, isPaused: !isPaused })}
            done={`${isPaused ? "Resumed" : "Paused"} ${name}`}
          >
            {isPaused ? "Resume" : "Pause"}
          </ActionButton>
        )}
      </td>
    </tr>
  );
}

function Jobs({ queue }: { queue: QueueInfo }) {
  const { name, namespace } = queue;
  const { params } = route.use();
  const state = STATES.find((each) => each === params.state) ?? "waiting";
  const canRetry = useCanWrite(queue) && state === "failed";
  return (
    <Card title="Jobs" actions={<Tabs label="State" param="state" options={STATES} current={state} />}>
      <Loaded query={useCall("jobs", { name, namespace, state, cursor: params.cursor }, POLL_MS)}>
        {({ jobs, cursor }) => (
          <>
            {jobs.length === 0 ? (
              <Empty icon="queue" title={`No ${state} jobs`} />
            ) : (
              <Table label="Jobs" columns={["Job", "#Attempts", TIME_COLUMNS[state], ""]}>
                {jobs.map(({ id, data, result, errors, attemptsMade, addedAt, dueAt, finishedAt }) => (
                  <tr key={id}>
                    <td class="wide">
                      <code>
                        <strong>{id}</strong>
                      </code>
                      <small>
                        <code>
                          {data}
                          {result && ` → ${result}`}
                        </code>
                      </small>
                      {errors.length > 0 && (
                        <details>
                          <summary class="error">{describeStoredError(errors.at(-1))}</summary>
                          <pre class="wrap muted">
                            {errors
                              .toReversed()
                              .map((error) => `${formatTime(error.failedAt)}  ${error.stack ?? describeStoredError(error)}`)
                              .join("\n")}
                          </pre>
                        </details>
                      )}
                    </td>
                    <td class="number" data-label="Attempts">
                      {attemptsMade}
                    </td>
                    <td>
                      <RelativeTime time={finishedAt ?? dueAt ?? addedAt} />
                    </td>
                    <td class="actions">
                      {canRetry && (
                        <ActionButton action={() => call("retryJob", { name, namespace, id })} done={`Requeued ${id}`}>
                          Retry
                        </ActionButton>
                      )}
                    </td>
                  </tr>
                ))}
              </Table>
            )}
            <Pager next={cursor} />
          </>
        )}
      </Loaded>
    </Card>
  );
}
