/**
 * Keeps a response in the process until every replica has the change to its session. express-session sends the headers before its
 * save has finished, and a browser follows a redirect as soon as it has them.
 *
 * It corks the socket, because deferring end() would change what the handler sees of its response.
 */
import type { ServerResponse } from "node:http";
import type { Socket } from "node:net";

interface Hold {
  writes: number;
  release(): void;
}

/** Shared by all stores, because a request may use several. */
const holds = new WeakMap<ServerResponse, Hold>();

/** Returns undefined if there is nothing to hold: the response has ended, or the request is an upgrade, or uses HTTP/2. */
export function responseOf(request: unknown): ServerResponse | undefined {
  const { httpVersionMajor, socket } = (request ?? {}) as {
    readonly httpVersionMajor?: number;
    readonly socket?: Socket & { readonly _httpMessage?: ServerResponse | null };
  };
  if (httpVersionMajor !== 1 || socket?.destroyed !== false) return undefined;
  // Only Express sets `request.res`, and the middleware also runs without it.
  const response = socket["_httpMessage"] ?? undefined;
  return response?.req === request && response?.writableEnded === false ? response : undefined;
}

export function holdResponse(request: unknown, write: Promise<unknown>): void {
  const response = responseOf(request);
  if (!response?.socket) return;
  const hold = holds.get(response) ?? beginHold(response, response.socket);
  const onSettled = (): void => {
    if (--hold.writes === 0) hold.release();
  };
  hold.writes++;
  write.then(onSettled, onSettled);
}

/** To the application, a held response looks like one on a slow network. */
function beginHold(response: ServerResponse, socket: Socket): Hold {
  const release = (): void => {
    if (holds.get(response) !== hold) return;
    holds.delete(response);
    for (const restore of restorers) restore();
    for (let corks = socket.writableCorked; corks > 0; corks--) socket.uncork();
  };
  const releasing =
    (original: Method): Method =>
    (...args) => {
      release();
      return original.apply(response, args);
    };
  const restorers = [
    // Ending a response would otherwise uncork its socket.
    override(socket, "uncork", () => () => {}),
    // Only a handler that streams calls these. express-session has kept the original write().
    override(response, "write", releasing),
    override(response, "flushHeaders", releasing),
  ];
  const hold = { writes: 0, release };
  holds.set(response, hold);
  socket.cork();
  return hold;
}

type Method = (...args: unknown[]) => unknown;

/** Replaces a method of one object. Returns a function that undoes that, unless other middleware has wrapped it since. */
function override(object: object, name: string, wrap: (original: Method) => Method): () => void {
  const methods = object as Record<string, Method>;
  const original = methods[name]!;
  const wrapper = wrap(original);
  methods[name] = wrapper;
  return () => {
    if (methods[name] === wrapper) methods[name] = original;
  };
}
