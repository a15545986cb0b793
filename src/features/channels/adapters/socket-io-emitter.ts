/** Emits to Socket.IO's clients from a process that is not one of its servers. */
import { MessageType } from "socket.io-adapter";
import { SOCKET_IO_EMITTER_ID, type SocketIoLink } from "./socket-io-link.ts";
import { invalidArgument } from "../../../errors.ts";

/** The type of an event in Socket.IO's protocol. */
const PACKET_EVENT = 2;
const RESERVED_EVENTS = new Set(["connect", "connect_error", "disconnect", "disconnecting", "newListener", "removeListener"]);

type Rooms = string | readonly string[];

/**
 * Has the methods of @socket.io/redis-emitter. Those that send resolve once the client's member has accepted the message. A
 * failure is also reported to `onError`, so they need not be awaited. A reserved event or a callback throws INVALID_ARGUMENT.
 */
export interface SocketIoEmitter {
  of(namespace: string): SocketIoEmitter;
  to(rooms: Rooms): SocketIoEmitter;
  in(rooms: Rooms): SocketIoEmitter;
  except(rooms: Rooms): SocketIoEmitter;
  compress(compress: boolean): SocketIoEmitter;
  readonly volatile: SocketIoEmitter;
  emit(event: string, ...args: unknown[]): Promise<void>;
  serverSideEmit(event: string, ...args: unknown[]): Promise<void>;
  socketsJoin(rooms: Rooms): Promise<void>;
  socketsLeave(rooms: Rooms): Promise<void>;
  disconnectSockets(close?: boolean): Promise<void>;
}

interface Selection {
  readonly rooms: readonly string[];
  readonly except: readonly string[];
  readonly flags: object;
}

export function toSocketIoEmitter(
  link: SocketIoLink,
  nsp = "/",
  opts: Selection = { rooms: [], except: [], flags: {} },
): SocketIoEmitter {
  const narrow = (change: Partial<Selection>): SocketIoEmitter => toSocketIoEmitter(link, nsp, { ...opts, ...change });
  const send = (type: MessageType, data: object): Promise<void> => link.send({ type, uid: SOCKET_IO_EMITTER_ID, nsp, data });
  const to = (rooms: Rooms): SocketIoEmitter => narrow({ rooms: opts.rooms.concat(rooms) });
  return {
    of: (name) => toSocketIoEmitter(link, name.startsWith("/") ? name : `/${name}`, opts),
    to,
    in: to,
    except: (rooms) => narrow({ except: opts.except.concat(rooms) }),
    compress: (compress) => narrow({ flags: { ...opts.flags, compress } }),
    get volatile() {
      return narrow({ flags: { ...opts.flags, volatile: true } });
    },
    emit: (...args) => send(MessageType.BROADCAST, { opts, packet: { type: PACKET_EVENT, data: checkEvent(args) } }),
    serverSideEmit: (...args) => send(MessageType.SERVER_SIDE_EMIT, { packet: checkEvent(args) }),
    socketsJoin: (rooms) => send(MessageType.SOCKETS_JOIN, { opts, rooms: [rooms].flat() }),
    socketsLeave: (rooms) => send(MessageType.SOCKETS_LEAVE, { opts, rooms: [rooms].flat() }),
    disconnectSockets: (close = false) => send(MessageType.DISCONNECT_SOCKETS, { opts, close }),
  };
}

function checkEvent(args: readonly [string, ...unknown[]]): readonly unknown[] {
  if (RESERVED_EVENTS.has(args[0])) throw invalidArgument("event", `"${args[0]}" is reserved by Socket.IO`);
  if (typeof args.at(-1) === "function")
    throw invalidArgument("event", "cannot be acknowledged to an emitter; emit it from a server");
  return args;
}
