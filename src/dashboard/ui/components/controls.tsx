/** Buttons, forms and dialogs. */
import type { ComponentChildren, ComponentProps, TargetedSubmitEvent } from "preact";
import { useLayoutEffect, useRef, useState } from "preact/hooks";
import { toSentence } from "../formats/units.ts";
import { toast, useAction, type Action } from "../state/query.ts";
import { linkWith, navigate, route } from "../state/route.ts";
import { Store } from "../state/store.ts";
import { Icon } from "./icon.tsx";
import { Notice, type Children, LinkButton, Button } from "./layout.tsx";

/** The open dialog. It keeps the props that it was opened with, so a poll cannot change what the user confirms. */
export const dialog = new Store<ComponentChildren>(undefined);
/** What the user has typed into it. It outlasts the dialog's components, which an expired login removes. */
const drafts = new Map<string, string>();
addEventListener("hashchange", () => drafts.size > 0 || closeDialog());
addEventListener("beforeunload", (event) => void (drafts.size > 0 && event.preventDefault()));
// The second click of a double click may hit whatever the first has moved under the pointer.
addEventListener("click", (event) => event.detail > 1 && (event.target as Element).closest("button") && swallow(event), true);

/** After a click on one ActionButton, all of them ignore clicks for this long, which is the usual limit of a double click. */
const DOUBLE_CLICK_MS = 500;
const isJustClicked = new Store(false);
let dialogUser: string | undefined;

function swallow(event: Event): void {
  event.preventDefault();
  event.stopPropagation();
}

function closeDialog(): void {
  drafts.clear();
  dialog.set(undefined);
}

/** Called when a user has logged in. A dialog with a draft reopens, but only for the user who has typed it. */
export function resumeDialog(user: string | undefined): void {
  if (drafts.size === 0 || user !== dialogUser) closeDialog();
  dialogUser = user;
}

/** Like useState(), for the text of a dialog's field. While that differs from the original, navigating keeps the dialog. */
export function useDraft(field: string, original: string): readonly [text: string, setText: (text: string) => void] {
  const [text, setText] = useState(drafts.get(field) ?? original);
  const update = (next: string) => {
    if (next === original) drafts.delete(field);
    else drafts.set(field, next);
    setText(next);
  };
  return [text, update];
}

export function DialogButton({
  opens,
  kind,
  children,
}: Children & { opens: ComponentChildren; kind?: "primary" | "danger" | undefined }) {
  return (
    <button type="button" class={kind} aria-haspopup="dialog" onClick={() => dialog.set(opens)}>
      {children}
    </button>
  );
}

export function ActionButton({ action, done, children }: Children & { action: () => Promise<unknown>; done: string }) {
  const [isBusy, run] = useAction((message) => toast.set({ text: toSentence(message), isError: true }));
  const onClick = () => {
    if (isJustClicked.value) return;
    isJustClicked.set(true);
    setTimeout(() => isJustClicked.set(false), DOUBLE_CLICK_MS);
    run(() => action().then(() => done));
  };
  return (
    <button type="button" aria-busy={isBusy} aria-disabled={isJustClicked.use()} onClick={onClick}>
      {children}
    </button>
  );
}

export function Form({ onSubmit, ...props }: Children & { onSubmit: (field: (name: string) => string) => void; class?: string }) {
  const submit = (event: TargetedSubmitEvent<HTMLFormElement>) => {
    event.preventDefault();
    const data = new FormData(event.currentTarget);
    onSubmit((name) => String(data.get(name) ?? ""));
  };
  return <form {...props} onSubmit={submit} />;
}

/** Returns the props of a text field that keep `value` up to date. */
export const bindText = (value: string, set: (text: string) => void) => ({
  value,
  onInput: ({ currentTarget }: { currentTarget: { value: string } }) => set(currentTarget.value),
});

export const Field = ({ label, ...input }: { label: string } & ComponentProps<"input">) => (
  <label>
    {label}
    <input {...input} />
  </label>
);

type EditorProps = Record<"label" | "text", string> & { onEdit: (text: string) => void; rows?: number };

export const Editor = ({ label, text, onEdit, rows = 12 }: EditorProps) => (
  <label>
    {label}
    <textarea class="mono" rows={rows} spellcheck={false} {...bindText(text, onEdit)} />
  </label>
);

interface DialogProps extends Children {
  title: string;
  /** The label of the button that runs `action`. It is disabled while there is no action. */
  confirm?: string;
  /** The label of the button that closes the dialog, for when "Cancel" could be taken for the action. */
  dismiss?: string;
  action?: Action | undefined | false;
  isDestructive?: boolean;
}

export function Dialog({ title, confirm, dismiss = "Cancel", action, isDestructive, children }: DialogProps) {
  const element = useRef<HTMLDialogElement>(null);
  const [error, setError] = useState<string>();
  const [isBusy, run] = useAction((message) =>
    element.current === null ? toast.set({ text: toSentence(message), isError: true }) : setError(message),
  );
  useLayoutEffect(() => element.current!.showModal(), []);
  const submit = () => {
    setError(undefined);
    if (!action) return;
    run(async (signal) => {
      const confirmation = await action(signal);
      element.current?.close();
      return confirmation;
    });
  };
  // A browser lets a page prevent only the first of several cancel events.
  const onKeyDown = (event: KeyboardEvent) => {
    if (event.key !== "Escape" || drafts.size === 0) return;
    event.preventDefault();
    if (window.confirm("Discard your changes?")) element.current!.close();
  };
  return (
    <dialog ref={element} aria-labelledby="dialog-title" onClose={closeDialog} onKeyDown={onKeyDown}>
      <Form class="stack" onSubmit={submit}>
        <h2 id="dialog-title">{title}</h2>
        {children}
        {error && <Notice tone="bad">{toSentence(error)}</Notice>}
        <div class="row end">
          <Button onClick={() => element.current!.close()}>{confirm ? dismiss : "Close"}</Button>
          {confirm && (
            <button class={isDestructive ? "primary danger" : "primary"} disabled={!action} aria-busy={isBusy}>
              {confirm}
            </button>
          )}
        </div>
      </Form>
    </dialog>
  );
}

/** Sets a parameter of the route when the user presses Enter or clears the field. */
export function SearchBox({ param, label }: { param: string; label: string }) {
  const input = useRef<HTMLInputElement>(null);
  const value = route.use().params[param] ?? "";
  useLayoutEffect(() => {
    input.current!.value = value;
  }, [value]);
  const apply = () => navigate(linkWith({ [param]: input.current!.value, cursor: undefined }));
  const applyIfEmpty = () => input.current!.value === "" && apply();
  return (
    <Form class="search" onSubmit={apply}>
      <Icon name="search" />
      <input ref={input} type="search" aria-label={label} placeholder={label} onInput={applyIfEmpty} />
    </Form>
  );
}

/** Pages forward with the route's `after` parameter, so the browser's Back button returns to the previous page. */
export function Pager({ next }: { next: string | undefined }) {
  const { cursor } = route.use().params;
  if (cursor === undefined && next === undefined) return null;
  return (
    <p class="footnote row end">
      {cursor !== undefined && <LinkButton href={linkWith({ cursor: undefined })}>First page</LinkButton>}
      {next !== undefined && <LinkButton href={linkWith({ cursor: next })}>Next page</LinkButton>}
    </p>
  );
}

export function download(name: string, parts: BlobPart[]): void {
  const href = URL.createObjectURL(new Blob(parts, { type: "application/octet-stream" }));
  Object.assign(document.createElement("a"), { href, download: name }).click();
  URL.revokeObjectURL(href);
}
