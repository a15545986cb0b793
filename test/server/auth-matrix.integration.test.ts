/**
 * Tries every entry point of the server as every kind of user. The lists of RPCs, requests and
 * paths come from the server's own tables, so anything added there fails here until it has an
 * expectation.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { gatewayPathsOf } from "../../src/wire/schema/services.ts";
import { remoteAttempts } from "../../src/server/test/auth/remote-request-cases.ts";
import { routeAttempts, routesWithoutCase } from "../../src/server/test/auth/route-cases.ts";
import { RPC_CASES } from "../../src/server/test/auth/rpc-cases.ts";
import { SeededServer, type Attempt, type Reply } from "../../src/server/test/auth/permission-matrix.ts";
import { BAD_TOKEN, inBand, asUnknownError } from "../../src/server/test/auth/outcomes.ts";
import { RPCS, type Call } from "../../src/server/test/auth/transports.ts";

const TEST_TIMEOUT = { timeout: 120_000 };

type Send = (rpcCall: Call, token: string | undefined) => Promise<Reply>;

const toConcurrencyOutcome = (outcome: string): string => (outcome === BAD_TOKEN ? outcome : asUnknownError(outcome));

/** Returns the attempts for one RPC over one transport. */
function rpcAttempts(rpc: Call, send: Send): readonly Attempt[] {
  if (rpc.name === "Remote.Calls") return [];
  const rejection =
    rpc.name === "Watch.Watch"
      ? { rejection: inBand }
      : /^(Lock|Election)\./.test(rpc.name) && { rejection: toConcurrencyOutcome };
  return RPC_CASES[rpc.name].map(([required, request, overrides], number) => ({
    name: `${rpc.name}, case ${number}`,
    required,
    send: (token) => send({ ...rpc, request }, token),
    ...overrides,
    ...rejection,
  }));
}

/** Returns the attempts for every gateway path. */
function gatewayAttempts(sendTo: (path: string) => Send): readonly Attempt[] {
  return RPCS.flatMap((rpc) => gatewayPathsOf(rpc.service, rpc.method).flatMap((path) => rpcAttempts(rpc, sendTo(path))));
}

const tokenHeaders = (name: string, token: string | undefined): string[] => (token === undefined ? [] : [name, token]);

/** @guarantee authorization */
void test("every gRPC method serves only authorized users", TEST_TIMEOUT, async (context) => {
  const server = await SeededServer.start(context);
  const send: Send = (rpcCall, token) => server.transports.grpc(rpcCall, tokenHeaders("token", token));
  const reflection = RPCS.find(({ method }) => method === "ServerReflectionInfo")!;
  const v1alpha = { ...reflection, path: "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo" };
  await server.tryAll([...RPCS, v1alpha].flatMap((rpc) => rpcAttempts(rpc, send)));
});

/** @guarantee authorization */
void test("every gateway path serves only authorized users", TEST_TIMEOUT, async (context) => {
  const server = await SeededServer.start(context);
  await server.tryAll(
    gatewayAttempts((path) => (rpcCall, token) => server.transports.gateway(rpcCall, tokenHeaders("authorization", token), path)),
  );
});

/** @guarantee authorization */
void test("every WebSocket serves only authorized users", TEST_TIMEOUT, async (context) => {
  const server = await SeededServer.start(context);
  // The older release's paths lead to the same methods.
  await server.tryAll(
    gatewayAttempts((path) => (rpcCall, token) => server.transports.webSocket(rpcCall, token, path.replace("/v3/", "/v3beta/"))),
  );
});

/** @guarantee authorization */
void test("every connect() protocol request serves only authorized users", TEST_TIMEOUT, async (context) => {
  const server = await SeededServer.start(context);
  await server.tryAll(remoteAttempts(server));
});

/** @guarantee authorization */
void test("every other HTTP path serves only authorized users", TEST_TIMEOUT, async (context) => {
  const server = await SeededServer.start(context);
  assert.deepEqual(routesWithoutCase(server), []);
  await server.tryAll(routeAttempts(server));
});

void test("the check detects a call that is served when it should be denied", TEST_TIMEOUT, async (context) => {
  const server = await SeededServer.start(context);
  const asRoot: Send = (rpcCall) => server.callAs("root", rpcCall);
  const tryAsRoot = (name: string): Promise<void> =>
    server.tryAll(
      rpcAttempts(
        RPCS.find((rpc) => rpc.name === name)!,
        asRoot,
      ),
    );
  await assert.rejects(tryAsRoot("KV.Range"), /as writer shows a secret/);
  await assert.rejects(tryAsRoot("KV.Put"), /has changed something/);
});
