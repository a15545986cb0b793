/** The actions on jobs, and the dialogs that change limits and pause groups. */
import { useState } from "preact/hooks";
import type { JobRateLimit, JobState } from "../api.ts";
import {
  ActionButton,
  Dialog,
  DialogButton,
  bindText,
  Editor,
  Field,
  useDraft,
} from "../../../dashboard/ui/components/controls.tsx";
import { Button, Footnote, Loaded, Notice, Table } from "../../../dashboard/ui/components/layout.tsx";
import { formatCount, plural } from "../../../dashboard/ui/formats/units.ts";
import { fromBase64, toBase64 } from "../../../dashboard/ui/formats/bytes.ts";
import { bestEffort } from "../../../host/best-effort.ts";
import { decodeText, encodeText } from "../../../host/text.ts";
import { call, type Json } from "../../../dashboard/ui/state/api.ts";
import { useCall } from "../../../dashboard/ui/state/query.ts";
import { Excerpt, JobName, showName } from "./parts.tsx";
import type { JobAction, JobDetails, JobFilter, QueueName } from "../dashboard/protocol.ts";

const ACTIONS = {
  retry: { verb: "Retry", done: "Requeued", effect: "A retried job goes to the back of the queue, with all of its attempts." },
  promote: { verb: "Promote", done: "Promoted", effect: "A promoted job is due at once." },
  cancel: { verb: "Cancel", done: "Canceled", effect: "A running handler is aborted. A canceled job can be retried." },
  remove: { verb: "Remove", done: "Removed", effect: "A removed job cannot be restored." },
};
const ACTIONS_BY_STATE: Record<JobState, readonly JobAction[]> = {
  waiting: ["cancel", "remove"],
  delayed: ["promote", "cancel", "remove"],
  active: ["cancel"],
  completed: ["remove"],
  failed: ["retry", "remove"],
  canceled: ["retry", "remove"],
};
const isDestructive = (action: JobAction) => action === "cancel" || action === "remove";

type JobProps = { queue: QueueName; job: Json<JobDetails> };

export function JobButtons({ queue, job }: JobProps) {
  const { id, state, fingerprint } = job;
  const actions = ACTIONS_BY_STATE[state].filter((action) => action !== "promote" || job.waitsFor !== "children");
  const buttons = actions.map((action) => {
    const { verb, done, effect } = ACTIONS[action];
    const label = `${verb} job`;
    const confirmation = `${done} ${showName(id)}`;
    const run = () => call("changeJob", { ...queue, id, action, fingerprint }).then(() => confirmation);
    const confirm = (
      <Dialog title={`${verb} ${showName(id)}?`} confirm={label} dismiss="Back" isDestructive action={run}>
        <p>{effect}</p>
      </Dialog>
    );
    return isDestructive(action) ? (
      <DialogButton key={action} kind="danger" opens={confirm}>
        {label}
      </DialogButton>
    ) : (
      <ActionButton key={action} action={run} done={confirmation}>
        {label}
      </ActionButton>
    );
  });
  const edit = <DialogButton opens={<EditPayloadDialog queue={queue} job={job} />}>Edit and retry</DialogButton>;
  return <>{ACTIONS_BY_STATE[state].includes("retry") ? buttons.toSpliced(1, 0, edit) : buttons}</>;
}

/** The text is stored as it is typed. */
function EditPayloadDialog({ queue, job: { id, fingerprint, values } }: JobProps) {
  const original = decodeText(fromBase64(values!.data))!;
  const [text, setText] = useDraft("payload", original);
  const isJson = bestEffort(() => JSON.parse(text)) !== undefined;
  const retry = async () => {
    await call("changeJob", { ...queue, id, action: "retry", fingerprint, data: toBase64(encodeText(text.trim())) });
    return `Requeued ${showName(id)}`;
  };
  return (
    <Dialog title={`Edit and retry ${showName(id)}`} confirm="Retry job" action={isJson && retry}>
      <p>
        This replaces the job's payload, and discards its progress and errors. No schema checks it until a worker runs the job.
      </p>
      <Editor label="Payload" text={text} onEdit={setText} />
      {!isJson && <Notice tone="warn">The payload is not valid JSON.</Notice>}
    </Dialog>
  );
}

type BulkProps = { queue: QueueName; filter: JobFilter & { state: JobState }; cursor?: string | undefined };

export function BulkButtons(props: BulkProps) {
  return ACTIONS_BY_STATE[props.filter.state].map((action) => [
    <DialogButton opens={<BulkDialog {...props} action={action} />}>{ACTIONS[action].verb} all</DialogButton>,
    " ",
  ]);
}

function BulkDialog({ queue, filter, action, cursor: start }: BulkProps & { action: JobAction }) {
  const [cursor, setCursor] = useState(start);
  const query = useCall("previewJobs", { ...queue, ...filter, cursor });
  const { count = 0, selection = "" } = query.data ?? {};
  const { verb, done, effect } = ACTIONS[action];
  const { state, text, group, error } = filter;
  const apply = async () => {
    const { changed, error: failure } = await call("changeJobs", { ...queue, state, cursor, action, selection });
    const outcome = `${done} ${plural(changed, "job")}`;
    if (failure !== undefined) throw new Error(`${outcome}, then stopped: ${failure}`);
    return changed < count ? `${outcome}, and skipped ${formatCount(count - changed)} that had changed` : outcome;
  };
  return (
    <Dialog
      title={`${verb} ${(text ?? group ?? error) ? "the matching" : "all"} ${state} jobs of ${showName(queue.name)}?`}
      confirm={`${verb} ${query.data ? plural(count, "job") : "jobs"}`}
      dismiss="Back"
      isDestructive={isDestructive(action)}
      action={count > 0 && apply}
    >
      <p>{effect} Jobs that arrive or change after this preview are left alone.</p>
      <Loaded query={query}>
        {({ sample, examined, cursor: next }) => (
          <>
            <div class="card short">
              <Table label="Preview" columns={[plural(count, "job")]}>
                {sample.map((job) => (
                  <tr>
                    <td>
                      <JobName job={job} />
                      <code class="excerpt">{showName(job.id)}</code>
                      <Excerpt text={job.data} />
                      {job.error && <Excerpt text={job.error} isError />}
                    </td>
                  </tr>
                ))}
              </Table>
              {count > sample.length && <Footnote>And {formatCount(count - sample.length)} more.</Footnote>}
            </div>
            {next && (
              <Notice tone="warn" action={<Button onClick={() => setCursor(next)}>Preview older jobs</Button>}>
                Only {plural(examined, "job")} were examined. Older ones are not included.
              </Notice>
            )}
          </>
        )}
      </Loaded>
    </Dialog>
  );
}

/** Returns a field for a positive number that may be left empty, and its value. */
function useNumberField(label: string, initial: number | undefined, step: number | "any" = 1) {
  const [text, setText] = useState(String(initial ?? ""));
  const field = <Field label={label} type="number" min={step === 1 ? 1 : 0.001} step={step} {...bindText(text, setText)} />;
  return [field, text === "" ? undefined : Number(text)] as const;
}

type LimitsProps = { queue: QueueName; group?: string; concurrency: number | undefined; rateLimit: JobRateLimit | undefined };

export function LimitsDialog({ queue, group, ...limits }: LimitsProps) {
  const [concurrencyField, concurrency] = useNumberField("Jobs at a time", limits.concurrency);
  const [maxField, max] = useNumberField("Jobs per window", limits.rateLimit?.max);
  const windowSeconds = limits.rateLimit?.max ? limits.rateLimit.windowMs / 1_000 : 1;
  const [windowField, seconds = 1] = useNumberField("Window, in seconds", windowSeconds, "any");
  const save = () =>
    call("setLimits", { ...queue, group, concurrency, max, windowMs: Math.round(1_000 * seconds) }).then(
      () => "Saved the limits",
    );
  return (
    <Dialog title={`Limits of ${showName(group ?? queue.name)}`} confirm="Save" action={save}>
      <p>
        They hold across all workers. An empty field means {group ? "the queue's limit for groups" : "no limit"}. An application
        that sets a limit overrides yours when it next does so.
      </p>
      {concurrencyField}
      {maxField}
      {windowField}
    </Dialog>
  );
}

export function PauseGroupDialog({ queue, group }: { queue: QueueName; group: string }) {
  const [field, minutes] = useNumberField("Minutes, or empty to pause until resumed", undefined);
  const pause = () =>
    call("pauseGroup", { ...queue, group, forMs: minutes && 60_000 * minutes }).then(() => `Paused ${showName(group)}`);
  return (
    <Dialog title={`Pause ${showName(group)}?`} confirm="Pause" action={pause}>
      <p>Its running jobs continue, and no others start.</p>
      {field}
    </Dialog>
  );
}
