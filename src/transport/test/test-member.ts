/** A test member: a real transport on loopback that records everything it reports. */
import assert from "node:assert/strict";
import { connect, createServer, type AddressInfo, type Server, type Socket } from "node:net";
import { createNodeClock } from "../../host/time/node-clock.ts";
import { createNodeRandom } from "../../host/node-random.ts";
import { encodeFrame, PeerFrameReader, type FrameLane } from "../frame.ts";
import { decodeControl, encodeHello, type ControlFrame, type ConnectionPurpose } from "../control-frames.ts";
import { createTcpTransport, type TcpTransport, type TcpTransportOptions } from "../tcp-transport.ts";
import type { Hello, Lane, PeerAddress, RejectedConnection } from "../transport.ts";

export interface Received {
  readonly from: string;
  readonly lane: Lane;
  readonly text: string;
}

/** Returns the ID of the test member with the given number. */
export function testMemberId(number: number): string {
  return number.toString(16).padStart(16, "0");
}

export function createTestHello(number: number, overrides: Partial<Hello> = {}): Hello {
  return {
    clusterId: "c".repeat(16),
    memberId: testMemberId(number),
    incarnation: "1".repeat(16),
    name: `n${number}`,
    bootId: 7,
    minProtocol: 1,
    maxProtocol: 1,
    featureLevel: 1,
    peerAddress: "",
    electionTimeoutMs: 1000,
    ...overrides,
  };
}

const encoder = new TextEncoder();
const decoder = new TextDecoder();

export function toFrameParts(text: string): readonly Uint8Array[] {
  return [encoder.encode(text)];
}

export class TestMember {
  readonly number: number;
  readonly received: Received[] = [];
  /** The reports in order: "up ID", "down ID" or "refused ID: REASON". */
  readonly reports: string[] = [];
  readonly redialFailures: string[] = [];
  readonly rejectedCallers: RejectedConnection[] = [];
  /** The last problem with each peer since its connection was up. */
  readonly problems: Map<string, string> = new Map();
  /** Handshakes, by peer. */
  readonly hellos: Map<string, Hello> = new Map();
  hello: Hello;
  admit: (hello: Hello) => string | undefined = () => undefined;
  #transport: TcpTransport | undefined;
  #waiters: (() => void)[] = [];

  constructor(number: number, overrides: Partial<Hello> = {}) {
    this.number = number;
    this.hello = createTestHello(number, overrides);
  }

  get id(): string {
    return this.hello.memberId;
  }

  get transport(): TcpTransport {
    assert.ok(this.#transport !== undefined);
    return this.#transport;
  }

  /** This member's address, as its peers see it. */
  get address(): PeerAddress {
    assert.ok(this.transport.listening !== undefined);
    return { id: this.id, address: this.transport.listening };
  }

  async open(options: Partial<TcpTransportOptions> = {}): Promise<this> {
    this.#transport = await createTcpTransport({
      listen: "127.0.0.1:0",
      clock: createNodeClock(),
      random: createNodeRandom(),
      hello: () => this.hello,
      events: {
        admit: (hello) => this.admit(hello),
        onRejectedConnection: (caller) => this.#record(() => this.rejectedCallers.push(caller)),
        onFrame: (from, lane, frame) => this.#record(() => this.received.push({ from, lane, text: decoder.decode(frame) })),
        onUp: (peer, hello) =>
          this.#record(() => {
            this.hellos.set(peer, hello);
            this.problems.delete(peer);
            this.reports.push(`up ${peer}`);
          }),
        onDown: (peer) => this.#record(() => this.reports.push(`down ${peer}`)),
        onProblem: (peer, problem) => this.#record(() => this.problems.set(peer, problem.message)),
        onRedialFailed: (peer) => this.#record(() => this.redialFailures.push(peer)),
        onRejected: (peer, reason) => this.#record(() => this.reports.push(`refused ${peer}: ${reason}`)),
      },
      ...options,
    });
    return this;
  }

  /** Resolves once `condition` returns true, checking after each report. */
  async waitUntil(condition: () => boolean): Promise<void> {
    while (!condition()) await new Promise<void>((resolve) => this.#waiters.push(resolve));
  }

  waitForReport(pattern: RegExp | string): Promise<void> {
    return this.waitUntil(() =>
      this.reports.some((report) => (typeof pattern === "string" ? report === pattern : pattern.test(report))),
    );
  }

  send(to: TestMember, lane: Lane, text: string): boolean {
    return this.transport.send(to.id, lane, toFrameParts(text));
  }

  texts(from: TestMember): string[] {
    return this.received.filter((frame) => frame.from === from.id).map(({ text }) => text);
  }

  #record(update: () => void): void {
    update();
    const waiters = this.#waiters;
    this.#waiters = [];
    for (const resume of waiters) resume();
  }
}

/** Waits for enough event-loop iterations for a round trip on loopback. */
export async function waitIterations(count = 20): Promise<void> {
  for (let i = 0; i < count; i += 1) await new Promise<void>((resolve) => setImmediate(resolve));
}

/**
 * Resolves once `condition` returns true, checking after each event-loop iteration. Only the test's
 * timeout ends a wait that never succeeds.
 */
export async function eventually(condition: () => boolean): Promise<void> {
  while (!condition()) await new Promise<void>((resolve) => setImmediate(resolve));
}

/** The test-controlled end of a peer connection, which can send anything to a member. */
export class RawPeer {
  readonly socket: Socket;
  readonly frames: { readonly lane: FrameLane; readonly body: Uint8Array }[] = [];
  closed = false;
  readonly #reader = new PeerFrameReader(16 << 20, (lane, body) => this.frames.push({ lane, body }));

  constructor(socket: Socket) {
    this.socket = socket;
    socket.on("error", () => {});
    socket.on("close", () => {
      this.closed = true;
    });
    socket.on("data", (chunk: Buffer) => {
      assert.equal(this.#reader.read(chunk), undefined);
    });
  }

  static async dial(address: string): Promise<RawPeer> {
    const port = Number(address.slice(address.lastIndexOf(":") + 1));
    const socket = connect({ host: "127.0.0.1", port });
    const peer = new RawPeer(socket);
    await new Promise<void>((resolve, reject) => {
      socket.once("connect", resolve);
      socket.once("error", reject);
    });
    return peer;
  }

  get controls(): (ControlFrame | undefined)[] {
    return this.frames.filter(({ lane }) => lane === "control").map(({ body }) => decodeControl(body));
  }

  send(lane: FrameLane, body: Uint8Array): void {
    this.socket.write(encodeFrame(lane, [body]));
  }

  sendHello(hello: Hello, purpose: ConnectionPurpose = "consensus"): void {
    this.send("control", encodeHello(hello, purpose));
  }
}

/** Listens like a member and passes each accepted connection to the test. */
export class RawListener {
  readonly peers: RawPeer[] = [];
  readonly #server: Server = createServer((socket) => {
    const peer = new RawPeer(socket);
    this.peers.push(peer);
    this.onPeer(peer);
  });
  onPeer: (peer: RawPeer) => void = () => {};

  async listen(): Promise<string> {
    await new Promise<void>((resolve) => this.#server.listen({ host: "127.0.0.1", port: 0 }, resolve));
    return `127.0.0.1:${(this.#server.address() as AddressInfo).port}`;
  }

  async close(): Promise<void> {
    for (const peer of this.peers) peer.socket.destroy();
    await new Promise<void>((resolve) => this.#server.close(() => resolve()));
  }
}
