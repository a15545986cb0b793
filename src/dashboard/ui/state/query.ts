/** Hooks that load data and perform actions. */
import { useEffect, useRef, useState } from "preact/hooks";
import { call, CallError, type CallName, type Params, type Result } from "./api.ts";
import { Store } from "./store.ts";

/** A poll that takes longer is abandoned. It exceeds the engine's default timeout, whose error is more specific. */
const POLL_TIMEOUT_MS = 15_000;

/** Both are undefined while loading. After a failed poll, `data` is the last result. */
export interface Query<T> {
  readonly data?: T | undefined;
  readonly error?: Error | undefined;
}

export const generation = new Store(0);
/** Loads everything on the screen again. */
export const refresh = () => generation.set(generation.value + 1);
export const toast = new Store<{ readonly text: string; readonly isError?: boolean } | undefined>(undefined);

/** Loads whenever `key` changes, and cancels the previous request. With `pollMs`, keeps loading while the tab is visible. */
export function useQuery<T>(
  key: unknown,
  load: (signal: AbortSignal, previous: T | undefined) => Promise<T>,
  pollMs?: number,
): Query<T> {
  const id = JSON.stringify(key);
  const [state, setState] = useState<Query<T> & { readonly id?: string }>({});
  const current = state.id === id ? state : {};
  useEffect(() => {
    let { data } = current;
    let controller: AbortController;
    let timer: number | undefined;
    let isClosed = false;
    const poll = () => (timer = window.setTimeout(() => (document.hidden ? poll() : void run()), pollMs));
    const run = async () => {
      controller = new AbortController();
      if (pollMs !== undefined) timer = window.setTimeout(() => controller.abort(), POLL_TIMEOUT_MS);
      const outcome = await load(controller.signal, data).then(
        (result) => {
          data = result;
          return { data: result };
        },
        (error: Error) => ({ data, error }),
      );
      clearTimeout(timer);
      if (isClosed) return;
      setState({ id, ...outcome });
      if (pollMs !== undefined) poll();
    };
    void run();
    return () => {
      isClosed = true;
      controller.abort();
      clearTimeout(timer);
    };
  }, [id, pollMs, generation.use()]);
  return current;
}

export function useCall<Name extends CallName>(name: Name, params: Params<Name>, pollMs?: number): Query<Result<Name>> {
  return useQuery([name, params], (signal) => call(name, params, signal), pollMs);
}

/** Resolves with a confirmation to show, if any. The signal aborts when the user leaves. */
export type Action = (signal: AbortSignal) => Promise<string | undefined>;

/** Runs one action at a time, and refreshes the screen after each. */
export function useAction(onError: (message: string) => void): readonly [isBusy: boolean, run: (action: Action) => void] {
  const [isBusy, setBusy] = useState(false);
  const inFlight = useRef<AbortController | undefined>(undefined);
  useEffect(() => () => inFlight.current?.abort(), []);
  const run = async (action: Action) => {
    if (inFlight.current !== undefined) return;
    inFlight.current = new AbortController();
    setBusy(true);
    try {
      const text = await action(inFlight.current.signal);
      if (text !== undefined) toast.set({ text });
    } catch (error) {
      const isUnknown = error instanceof CallError && error.mayHaveApplied;
      onError(`${(error as Error).message}${isUnknown ? ". The request may still have taken effect" : ""}`);
    }
    inFlight.current = undefined;
    setBusy(false);
    refresh();
  };
  return [isBusy, (action) => void run(action)];
}
