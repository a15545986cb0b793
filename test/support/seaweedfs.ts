/** Configures SeaweedFS, a real S3 server that honors conditional writes. */
import { writeFileSync } from "node:fs";
import path from "node:path";

export const S3_KEYS: { readonly accessKeyId: string; readonly secretAccessKey: string } = {
  accessKeyId: "backup",
  secretAccessKey: "backup-secret",
};

/** Takes eight ports, of which the first serves S3. The server must run in `root`, which has a directory `store`. */
export function seaweedArguments(root: string, ports: readonly number[], ip = "127.0.0.1"): string[] {
  const identity = {
    name: "backup",
    credentials: [{ accessKey: S3_KEYS.accessKeyId, secretKey: S3_KEYS.secretAccessKey }],
    actions: ["Admin", "Read", "Write", "List"],
  };
  writeFileSync(path.join(root, "s3.json"), JSON.stringify({ identities: [identity] }));
  const portFlags = ["s3", "master", "volume", "filer"].flatMap((name, at) => [
    `-${name}.port=${ports[2 * at]}`,
    `-${name}.port.grpc=${ports[2 * at + 1]}`,
  ]);
  const flags = [
    "-s3",
    "-volume.max=40",
    "-s3.config=s3.json",
    "-s3.port.iceberg=0",
    `-ip=${ip}`,
    `-ip.bind=${ip}`,
    "-dir=store",
    "-master.volumeSizeLimitMB=64",
  ];
  return ["server", ...flags, ...portFlags];
}
