/**
 * Tries every entry point of the server as every kind of user. The lists of RPCs, requests and
 * paths come from the server's own tables, so anything added there fails here until it has an
 * expectation.
 */
import assert from "node:assert/strict";
import { test } from "node:test";
import { gatewayPathsOf } from "../api/schema/services.ts";
import { remoteAttempts } from "./test/auth/every-remote-request.ts";
import { routeAttempts, routesWithoutCase } from "./test/auth/every-route.ts";
import { RPC_CASES } from "./test/auth/every-rpc.ts";
import { PlantedServer, type Attempt, type Reply } from "./test/auth/every-user.ts";
import { BAD_TOKEN, inBand, unknown } from "./test/auth/outcomes.ts";
import { RPCS, type Call } from "./test/auth/ways.ts";

const SOON = { timeout: 120_000 };

type Send = (asked: Call, token: string | undefined) => Promise<Reply>;

const ofRecipe = (outcome: string): string => (outcome === BAD_TOKEN ? outcome : unknown(outcome));

/** Returns the attempts for one RPC over one transport. */
function attemptsOf(rpc: Call, send: Send): readonly Attempt[] {
  if (rpc.name === "Remote.Calls") return [];
  const refusal = rpc.name === "Watch.Watch" ? { refusal: inBand } : /^(Lock|Election)\./.test(rpc.name) && { refusal: ofRecipe };
  return RPC_CASES[rpc.name].map(([needs, request, more], number) => ({
    name: `${rpc.name}, case ${number}`,
    needs,
    send: (token) => send({ ...rpc, request }, token),
    ...more,
    ...refusal,
  }));
}

/** Returns the attempts for every gateway path. */
function gatewayAttempts(sendTo: (path: string) => Send): readonly Attempt[] {
  return RPCS.flatMap((rpc) => gatewayPathsOf(rpc.service, rpc.method).flatMap((path) => attemptsOf(rpc, sendTo(path))));
}

const headersOf = (name: string, token: string | undefined): string[] => (token === undefined ? [] : [name, token]);

void test("every gRPC method serves only authorized users", SOON, async (context) => {
  const server = await PlantedServer.start(context);
  const send: Send = (asked, token) => server.ways.grpc(asked, headersOf("token", token));
  const reflection = RPCS.find(({ method }) => method === "ServerReflectionInfo")!;
  const older = { ...reflection, path: "/grpc.reflection.v1alpha.ServerReflection/ServerReflectionInfo" };
  await server.tryAll([...RPCS, older].flatMap((rpc) => attemptsOf(rpc, send)));
});

void test("every gateway path serves only authorized users", SOON, async (context) => {
  const server = await PlantedServer.start(context);
  await server.tryAll(
    gatewayAttempts((path) => (asked, token) => server.ways.gateway(asked, headersOf("authorization", token), path)),
  );
});

void test("every WebSocket serves only authorized users", SOON, async (context) => {
  const server = await PlantedServer.start(context);
  // The older release's paths lead to the same methods.
  await server.tryAll(
    gatewayAttempts((path) => (asked, token) => server.ways.webSocket(asked, token, path.replace("/v3/", "/v3beta/"))),
  );
});

void test("every connect() protocol request serves only authorized users", SOON, async (context) => {
  const server = await PlantedServer.start(context);
  await server.tryAll(remoteAttempts(server));
});

void test("every other HTTP path serves only authorized users", SOON, async (context) => {
  const server = await PlantedServer.start(context);
  assert.deepEqual(routesWithoutCase(server), []);
  await server.tryAll(routeAttempts(server));
});

void test("the check detects a call that is served when it should be denied", SOON, async (context) => {
  const server = await PlantedServer.start(context);
  const asRoot: Send = (asked) => server.ask("root", asked);
  const tryAsRoot = (name: string): Promise<void> =>
    server.tryAll(
      attemptsOf(
        RPCS.find((rpc) => rpc.name === name)!,
        asRoot,
      ),
    );
  await assert.rejects(tryAsRoot("KV.Range"), /as writer shows a secret/);
  await assert.rejects(tryAsRoot("KV.Put"), /has changed something/);
});
