/** An S3 server in memory that can become slow, full or unreachable. It has one bucket, and ignores signatures. */
import { once } from "node:events";
import { createServer, type IncomingMessage, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";

/** The credentials that a client needs in its environment. */
export const S3_ENVIRONMENT: Readonly<Record<string, string>> = { AWS_ACCESS_KEY_ID: "id", AWS_SECRET_ACCESS_KEY: "secret" };

export interface MemoryS3 {
  readonly url: string;
  readonly objects: Map<string, readonly Buffer[]>;
  /** A slow server neither reads nor responds, and an unreachable one resets each connection. */
  fault: "slow" | "full" | "unreachable" | undefined;
  /** Added to every request. */
  delayMs: number;
  onStored: ((name: string) => void) | undefined;
  /** Called with each complete request. It takes effect when the result resolves, even if its client has gone by then. */
  onRequest: ((method: string, name: string, body: readonly Buffer[]) => Promise<void> | undefined) | undefined;
  close(): void;
}

/** With the `objects` of another server, it is a second endpoint of the same bucket. */
export async function startMemoryS3(objects: MemoryS3["objects"] = new Map(), host = "127.0.0.1"): Promise<MemoryS3> {
  const sizeOf = (chunks: readonly Buffer[]): number => chunks.reduce((sum, { length }) => sum + length, 0);
  const nameOf = ({ url }: IncomingMessage): string => new URL(url!, "http://localhost").pathname.slice("/bucket/".length);
  const respond = (request: IncomingMessage, response: ServerResponse, body: readonly Buffer[]): unknown => {
    const { searchParams } = new URL(request.url!, "http://localhost");
    const name = nameOf(request);
    if (searchParams.has("list-type")) {
      const listed = [...objects].filter(([key]) => key.startsWith(searchParams.get("prefix") ?? ""));
      const items = listed.map(([key, chunks]) => `<Contents><Key>${key}</Key><Size>${sizeOf(chunks)}</Size></Contents>`);
      return response.end(`<ListBucketResult>${items.join("")}</ListBucketResult>`);
    }
    if (request.method === "DELETE") return response.writeHead(objects.delete(name) ? 204 : 404).end();
    const stored = objects.get(name);
    if (request.method !== "PUT")
      return response.writeHead(stored ? 200 : 404).end(request.method === "GET" ? Buffer.concat(stored ?? []) : undefined);
    if (s3.fault === "full") return response.writeHead(507).end("<Error><Code>StorageFull</Code></Error>");
    if (stored !== undefined) return response.writeHead(412).end();
    objects.set(name, body);
    s3.onStored?.(name);
    return response.end();
  };
  const server = createServer((request, response) => {
    if (s3.fault === "unreachable") request.socket.destroy();
    if (s3.fault === "unreachable" || s3.fault === "slow") return;
    const body: Buffer[] = [];
    const proceed = (): unknown =>
      s3.delayMs === 0 ? respond(request, response, body) : setTimeout(respond, s3.delayMs, request, response, body);
    request
      .on("data", (chunk: Buffer) => body.push(chunk))
      .on("end", () => void (s3.onRequest?.(request.method!, nameOf(request), body)?.then(proceed) ?? proceed()));
  }).listen(0, host);
  await once(server, "listening");
  const s3: MemoryS3 = {
    url: `s3://bucket?endpoint=http://${host}:${(server.address() as AddressInfo).port}`,
    objects,
    fault: undefined,
    delayMs: 0,
    onStored: undefined,
    onRequest: undefined,
    close: () => server.close().closeAllConnections(),
  };
  return s3;
}
