/** gRPC's interoperability test cases, for any client and server. */
import assert from "node:assert/strict";
import { InteropError, numberAt, encodeNumbers, type InteropClient } from "./peer.ts";

/** A test case. `client` may compress its requests. */
export interface InteropCase {
  readonly name: string;
  readonly run: (client: InteropClient) => Promise<void>;
}

const CANCELLED = 1;
const DEADLINE_EXCEEDED = 4;

async function getCancellationCount(client: InteropClient): Promise<number> {
  return numberAt(await client.unary("Cancellations", new Uint8Array(0)), 0);
}

/**
 * Checks that the peer counts the cancellations that its handlers see. It may miss one that arrives
 * before the handler runs or while its iterator is ending, so one out of five attempts suffices.
 */
async function assertCancellationObserved(client: InteropClient, cancelOne: () => Promise<void>): Promise<void> {
  for (let attempt = 0; attempt < 5; attempt++) {
    const before = await getCancellationCount(client);
    await cancelOne();
    const deadline = performance.now() + 1_000;
    do {
      if ((await getCancellationCount(client)) > before) return;
      await new Promise((resolve) => setImmediate(resolve));
    } while (performance.now() < deadline);
  }
  assert.fail("the server observed none of five cancellations");
}

function hasCode(code: number): (error: unknown) => boolean {
  return (error) => {
    assert.ok(error instanceof InteropError, String(error));
    assert.equal(error.code, code, error.message);
    return true;
  };
}

function encodeFailRequest(code: number, message: string): Uint8Array {
  return Buffer.concat([Buffer.from([code]), Buffer.from(message, "utf8")]);
}

/** The cases, in the order in which they run on one connection. */
export const INTEROP_CASES: readonly InteropCase[] = [
  {
    name: "empty unary",
    run: async (client) => {
      assert.equal((await client.unary("Unary", new Uint8Array(0))).length, 0);
    },
  },
  {
    name: "large unary",
    run: async (client) => {
      const request = Buffer.alloc(1_000_003);
      for (let i = 0; i < request.length; i++) request[i] = (i * 7) & 0xff;
      assert.deepEqual(Buffer.from(await client.unary("Unary", request)), request);
      const response = await client.unary("Sized", encodeNumbers(3_000_000));
      assert.equal(response.length, 3_000_000);
      assert.ok(response.every((byte) => byte === 7));
    },
  },
  {
    name: "many concurrent calls",
    run: async (client) => {
      const requests = Array.from({ length: 300 }, (_, i) => Buffer.from(`request ${i} ${"x".repeat(i)}`));
      const responses = await Promise.all(requests.map((request) => client.unary("Unary", request)));
      assert.deepEqual(
        responses.map((response) => Buffer.from(response).toString()),
        requests.map((request) => request.toString()),
      );
    },
  },
  {
    name: "server streaming",
    run: async (client) => {
      for (const [count, size] of [
        [0, 0],
        [1, 10],
        [1000, 64],
        [20, 100_000],
      ] as const) {
        const call = client.serverStream("ServerStream", encodeNumbers(count, size));
        let received = 0;
        for (let message = await call.next(); message !== undefined; message = await call.next()) {
          assert.equal(message.length, size);
          if (size > 0) assert.equal(message[size - 1], received & 0xff);
          received++;
        }
        assert.equal(received, count);
      }
    },
  },
  {
    name: "client streaming",
    run: async (client) => {
      assert.equal(numberAt(await client.clientStream("ClientStream", []), 0), 0);
      const requests = [27_182, 8, 1828, 45_904, 0, 300_000].map((size) => new Uint8Array(size));
      assert.equal(numberAt(await client.clientStream("ClientStream", requests), 0), 374_922);
    },
  },
  {
    name: "ping pong",
    run: async (client) => {
      const call = client.bidi("Bidi");
      for (const size of [27_182, 8, 1828, 45_904, 1]) {
        call.send(new Uint8Array(size).fill(size & 0xff));
        assert.equal((await call.next())?.length, size);
      }
      call.end();
      assert.equal(await call.next(), undefined);
    },
  },
  {
    name: "empty stream",
    run: async (client) => {
      const call = client.bidi("Bidi");
      call.end();
      assert.equal(await call.next(), undefined);
    },
  },
  {
    name: "cancel after begin",
    run: async (client) => {
      await assertCancellationObserved(client, async () => {
        const controller = new AbortController();
        const call = client.unary("Sleep", new Uint8Array(0), { signal: controller.signal });
        // A later call on the same connection got a response, so the first one has arrived.
        await getCancellationCount(client);
        controller.abort();
        await assert.rejects(call, hasCode(CANCELLED));
      });
    },
  },
  {
    name: "cancel after first response",
    run: async (client) => {
      await assertCancellationObserved(client, async () => {
        const call = client.bidi("Bidi");
        call.send(new Uint8Array(100));
        assert.equal((await call.next())?.length, 100);
        call.cancel();
        await assert.rejects(async () => {
          await call.next();
        }, hasCode(CANCELLED));
      });
    },
  },
  {
    name: "timeout on sleeping server",
    run: async (client) => {
      await assert.rejects(client.unary("Sleep", new Uint8Array(0), { timeoutMs: 50 }), (error) => {
        assert.ok(error instanceof InteropError && (error.code === DEADLINE_EXCEEDED || error.code === CANCELLED), String(error));
        return true;
      });
    },
  },
  {
    name: "status code and message",
    run: async (client) => {
      for (let code = 1; code <= 16; code++) {
        await assert.rejects(client.unary("Fail", encodeFailRequest(code, "test status message")), (error) => {
          assert.ok(error instanceof InteropError, String(error));
          assert.deepEqual([error.code, error.message], [code, "test status message"]);
          return true;
        });
      }
    },
  },
  {
    name: "special status message",
    run: async (client) => {
      const message = "\t\ntest with whitespace\r\nand Unicode BMP ☺ and non-BMP \u{1F608} and 100%\t\n";
      await assert.rejects(client.unary("Fail", encodeFailRequest(2, message)), { code: 2, message });
    },
  },
];
