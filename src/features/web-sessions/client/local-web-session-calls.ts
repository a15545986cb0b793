/** Sends the commands and lookups of web sessions. See the WebSessionCalls interface. */
import { ByteReader } from "../../../core/byte-reader.ts";
import { mapKey } from "../../../core/bytes.ts";
import { webSessionPermissions } from "../../../core/kv/commands/command-permissions.ts";
import * as codec from "../commands/web-session-command.ts";
import { overLimitError, type EngineError } from "../../../errors.ts";
import { RETRY_AFTER_RESOURCE_MS } from "../../../host/limits.ts";
import { withDeniedKeys } from "../../../client/calls/auth-errors.ts";
import type { SenderContext } from "../../../client/calls/client-context.ts";
import type { CallOptions } from "../../../client/kv.ts";
import type { WebSessionCalls, WebSessionRecord } from "./web-session-calls.ts";
import { lookUp, malformedLookupError, missingResultError } from "../../../client/data/lookups.ts";
import { WEB_SESSION_LOOKUP_MAX } from "../limits.ts";

type Records = ReadonlyMap<string, WebSessionRecord>;

export class LocalWebSessionCalls implements WebSessionCalls {
  readonly #context: SenderContext;
  /** The reads that have not been sent, by the identity of their prefix. */
  readonly #batches = new Map<Uint8Array, { readonly ids: Set<string>; readonly records: Promise<Records> }>();

  constructor(context: SenderContext) {
    this.#context = context;
  }

  async run(prefix: Uint8Array, command: codec.WebSessionCommand, { signal, timeoutMs }: CallOptions): Promise<boolean> {
    const context = this.#context;
    const enrichError = (error: EngineError): EngineError => withDeniedKeys(error, () => webSessionPermissions(prefix));
    const [outcome, maxBytes] = await context.command(
      { signal, timeoutMs: context.timeout(timeoutMs, signal), enrichError },
      (batch) => batch.webSession(prefix, codec.packWebSessionCommand(command)),
      (result) => {
        const reader = new ByteReader().open(result.body());
        return [reader.hasMore ? codec.WEB_SESSION_OUTCOMES[reader.u8()] : undefined, reader.f64()] as const;
      },
    );
    if (outcome === undefined) missingResultError("the session store's");
    if (outcome !== "full") return outcome === "done";
    const message = `the session store has reached its ${maxBytes} bytes; set saveUninitialized to false, shorten the cookie's maxAge, or raise limits.maxDataBytes`;
    throw overLimitError(message, "sessionStoreBytes", maxBytes, RETRY_AFTER_RESOURCE_MS);
  }

  /** Reads of one tick share a lookup, and its options. None joins a lookup that has been sent, which could miss a logout. */
  async get(prefix: Uint8Array, id: string, options: CallOptions): Promise<WebSessionRecord | undefined> {
    let batch = this.#batches.get(prefix);
    if (batch === undefined || batch.ids.size === WEB_SESSION_LOOKUP_MAX) {
      const ids = new Set<string>();
      const records = new Promise<void>((resolve) => this.#context.clock.defer(resolve)).then(() => {
        this.#batches.delete(prefix);
        return this.#lookUp(prefix, { ids: [...ids] }, options);
      });
      this.#batches.set(prefix, (batch = { ids, records }));
    }
    batch.ids.add(id);
    return (await batch.records).get(id);
  }

  list(prefix: Uint8Array, from: string, options: CallOptions): Promise<Records> {
    return this.#lookUp(prefix, { from }, options);
  }

  async #lookUp(prefix: Uint8Array, query: { ids: string[] } | { from: string }, options: CallOptions): Promise<Records> {
    const reader = new ByteReader().open(await lookUp(this.#context, prefix, { kind: "webSessions", ...query }, options));
    const records = new Map<string, WebSessionRecord>();
    while (reader.hasMore)
      records.set(mapKey(reader.bytes()), { remainingMs: reader.f64(), ...codec.readWebSessionBody(reader) });
    return reader.close() ? records : malformedLookupError();
  }
}
