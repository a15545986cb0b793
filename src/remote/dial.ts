/** Opens network connections to members. The first server to respond fixes the protocol permanently. */
import { clientMethod } from "../wire/codec/client-methods.ts";
import { EngineError, messageOf } from "../errors.ts";
import type { Clock } from "../host/time/clock.ts";
import { parseEndpoint } from "../rpc/grpc/address.ts";
import { GrpcStatus, RpcError } from "../rpc/grpc/status.ts";
import { openEtcdConnection } from "./etcd/etcd-connection.ts";
import { EtcdMembers } from "./etcd/etcd-status.ts";
import { GrpcChannel, readClientTls } from "./grpc/channel.ts";
import type { Credentials } from "./grpc/credentials.ts";
import type { HostResolver } from "./host-resolver.ts";
import type { ConnectSettings } from "./options.ts";
import { openNativeConnection, type CallStream, type CallStreamListener } from "./native-connection.ts";
import { noEndpointError, type Dial, type DialOptions, type MemberConnection } from "./routing/member-connection.ts";

const CALLS = clientMethod("d_engine.remote.Remote", "Calls");

/** Throws INVALID_ARGUMENT if the certificates cannot be read. */
export function createDial(settings: ConnectSettings, credentials: Credentials, clock: Clock, resolver: HostResolver): Dial {
  if ((settings.tls.ca ?? settings.tls.cert) !== undefined) readClientTls(settings.tls);
  const members = new EtcdMembers();
  let protocol: MemberConnection["protocol"] | undefined = settings.protocol === "etcd" ? "etcd" : undefined;
  const open = async (channel: GrpcChannel, options: DialOptions): Promise<MemberConnection> => {
    if (!channel.hasToken) await channel.renewToken();
    try {
      if (protocol !== "etcd") return await channel.withTokenRetry(() => openNative(channel, options));
    } catch (error) {
      if (protocol === "d-engine" || !RpcError.is(error) || error.code !== GrpcStatus.UNIMPLEMENTED) throw error;
    }
    return openEtcdConnection({ channel, clock, members }, options);
  };
  return async (address, options) => {
    const ipAddresses = await resolver.resolve(parseEndpoint(address, false).host).catch((error: unknown) => {
      throw noEndpointError(messageOf(error), error);
    });
    if (options.signal.aborted) throw noEndpointError("the connection attempt was aborted");
    const channel = new GrpcChannel(address, ipAddresses, settings, credentials);
    options.signal.addEventListener("abort", () => channel.close());
    try {
      const connection = await open(channel, options);
      protocol ??= connection.protocol;
      // A write with sequence numbers must never be retried over a protocol without deduplication.
      if (connection.protocol !== protocol) throw noEndpointError(`the server does not support the ${protocol} protocol`);
      return connection;
    } catch (error) {
      channel.close();
      if (EngineError.is(error)) throw error;
      throw noEndpointError(messageOf(RpcError.is(error) ? (error.cause ?? error) : error), error);
    }
  };
}

/** Rejects with the stream's RpcError, in which case the channel remains usable. */
async function openNative(channel: GrpcChannel, options: DialOptions): Promise<MemberConnection> {
  let isConnected = false;
  const open = (listener: CallStreamListener): CallStream => {
    const call = channel.stream(CALLS);
    const read = async (): Promise<void> => {
      for await (const response of call) listener.onMessage(response);
      throw new Error("the server closed the stream");
    };
    read().catch((error: unknown) => listener.onEnd(noEndpointError(`connection lost: ${messageOf(error)}`, error)));
    channel.onLost = () => listener.onEnd(noEndpointError("connection lost"));
    return {
      get bytesReceived() {
        return channel.bytesReceived;
      },
      send: (request) => call.send(request),
      flush: () => call.flush(),
      close: () => (isConnected ? channel.close() : call.cancel()),
    };
  };
  try {
    const connection = await openNativeConnection(open, options);
    isConnected = true;
    return connection;
  } catch (error) {
    throw (error as EngineError).cause ?? error;
  }
}
