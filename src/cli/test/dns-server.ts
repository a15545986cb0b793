/** A DNS server for tests that serves only SRV records and closes when its test ends. */
import { createSocket } from "node:dgram";
import { once } from "node:events";
import type { TestContext } from "node:test";

/** Maps a record name to its targets. */
export type SrvRecords = Readonly<Record<string, readonly (readonly [host: string, port: number])[]>>;

const HEADER_BYTES = 12;
const SRV = 33;
const NAME_ERROR = 3;

/** Returns the server's address in the format of dns.setServers(). Names not in `records` get NXDOMAIN. */
export async function startDnsServer(context: Pick<TestContext, "after">, records: SrvRecords): Promise<string> {
  const socket = createSocket("udp4");
  socket.on("message", (query, { port, address }) => socket.send(buildResponse(query, records), port, address));
  socket.bind(0, "127.0.0.1");
  await once(socket, "listening");
  context.after(() => socket.close());
  return `127.0.0.1:${socket.address().port}`;
}

/**
 * Builds a response per RFC 1035 §4: the question, followed by one record per target whose name is
 * a pointer to the name in the question.
 */
function buildResponse(query: Buffer, records: SrvRecords): Buffer {
  const labels: string[] = [];
  let offset = HEADER_BYTES;
  for (let length = query[offset]!; length > 0; length = query[offset]!) {
    labels.push(query.toString("latin1", offset + 1, offset + 1 + length));
    offset += 1 + length;
  }
  const isSrv = query.readUInt16BE(offset + 1) === SRV;
  const known = records[labels.join(".").toLowerCase()];
  const targets = isSrv ? (known ?? []) : [];
  const header = Buffer.alloc(HEADER_BYTES);
  header.writeUInt16BE(query.readUInt16BE(0), 0);
  header.writeUInt16BE(0x8180 | (known === undefined ? NAME_ERROR : 0), 2);
  header.writeUInt16BE(1, 4);
  header.writeUInt16BE(targets.length, 6);
  const answers = targets.map(([host, port]) => {
    const name = Buffer.concat(
      [...host.split("."), ""].map((label) => Buffer.from(`${String.fromCharCode(label.length)}${label}`, "latin1")),
    );
    const fixed = Buffer.alloc(18);
    fixed.writeUInt16BE(0xc000 | HEADER_BYTES, 0);
    fixed.writeUInt16BE(SRV, 2);
    fixed.writeUInt16BE(1, 4);
    fixed.writeUInt16BE(6 + name.length, 10);
    fixed.writeUInt16BE(port, 16);
    return Buffer.concat([fixed, name]);
  });
  return Buffer.concat([header, query.subarray(HEADER_BYTES, offset + 5), ...answers]);
}
