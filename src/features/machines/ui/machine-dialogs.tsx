/** The dialogs that show a machine's state, execute a command, and upgrade or delete the machine. */
import { useRef, useState } from "preact/hooks";
import { Value } from "../../../dashboard/ui/components/code.tsx";
import { bindText, Dialog, Editor, Field, useDraft } from "../../../dashboard/ui/components/controls.tsx";
import { Footnote, Loaded, Notice } from "../../../dashboard/ui/components/layout.tsx";
import { toBase64 } from "../../../dashboard/ui/formats/bytes.ts";
import { formatCount } from "../../../dashboard/ui/formats/units.ts";
import { call, CallError } from "../../../dashboard/ui/state/api.ts";
import { useCall } from "../../../dashboard/ui/state/query.ts";
import { bestEffort } from "../../../host/best-effort.ts";
import { encodeText } from "../../../host/text.ts";
import type { MachineName } from "../dashboard/feature.ts";

const RESULT_SHOWN_LENGTH_MAX = 200;

const describe = ({ name, namespace }: MachineName) => `${name}${namespace && ` in ${namespace}`}`;

export function StateDialog(machine: MachineName) {
  const [path, setPath] = useState("");
  return (
    <Dialog title={`State of ${describe(machine)}`}>
      <Field label="Path" class="mono" placeholder="/owners/17" spellcheck={false} {...bindText(path, setPath)} />
      <Loaded query={useCall("machineState", { ...machine, path })}>
        {({ value, revision, version }) => (
          <>
            <Value value={value} format="JSON" />
            <Footnote>
              As of revision {formatCount(revision)}, in version {version}.
            </Footnote>
          </>
        )}
      </Loaded>
    </Dialog>
  );
}

export function ExecuteDialog(machine: MachineName) {
  const [command, setCommand] = useDraft("command", "");
  const [text, setText] = useDraft("input", "");
  const input = text.trim();
  const isValid = input === "" || bestEffort(() => JSON.parse(input)) !== undefined;
  // Pressing the button again after a timeout must not apply the command twice.
  const inDoubt = useRef<{ call: string; key: string }>(undefined);
  const execute = async () => {
    const attempt = JSON.stringify([command, input]);
    const key = inDoubt.current?.call === attempt ? inDoubt.current.key : toBase64(crypto.getRandomValues(new Uint8Array(16)));
    inDoubt.current = { call: attempt, key };
    const request = { ...machine, command: command.trim(), input: toBase64(encodeText(input)), idempotencyKey: key };
    const { result = "nothing" } = await call("executeCommand", request).catch((error: unknown) => {
      if (error instanceof CallError && error.code === "REJECTED") inDoubt.current = undefined;
      throw error;
    });
    const isCut = result.length > RESULT_SHOWN_LENGTH_MAX;
    return `The command returned ${result.slice(0, RESULT_SHOWN_LENGTH_MAX)}${isCut ? "..." : ""}`;
  };
  return (
    <Dialog
      title={`Execute a command of ${describe(machine)}`}
      confirm="Execute"
      action={command.trim() !== "" && isValid && execute}
    >
      <Field label="Command" class="mono" spellcheck={false} {...bindText(command, setCommand)} />
      <Editor label="Input" rows={6} text={text} onEdit={setText} />
      {!isValid && <Notice tone="warn">The input is not valid JSON.</Notice>}
    </Dialog>
  );
}

export function UpgradeDialog(machine: MachineName) {
  const upgrade = () => call("upgradeMachine", machine).then((version) => `${machine.name} is at version ${version}`);
  return (
    <Dialog title={`Upgrade ${describe(machine)}?`} confirm="Upgrade" isDestructive action={upgrade}>
      <p>The new version takes effect, and earlier releases of your application can no longer open the machine.</p>
    </Dialog>
  );
}

export function DeleteDialog(machine: MachineName) {
  const remove = () => call("deleteMachine", machine).then(() => `Deleted ${machine.name}`);
  return (
    <Dialog title={`Delete ${describe(machine)}?`} confirm="Delete" isDestructive action={remove}>
      <p>Its state, timers and effects are lost, and its processes stop serving it. Only a backup can bring it back.</p>
    </Dialog>
  );
}
