/** Tests that a configuration file is read as it was meant, or rejected without quoting a secret. */
import assert from "node:assert/strict";
import { writeFileSync } from "node:fs";
import path from "node:path";
import { test } from "node:test";
import { temporaryDirectory } from "../../../test/support/temporary-directory.ts";
import { readConfigFile } from "./config-file.ts";
import { buildNodeConfig } from "./node-config.ts";

const directory = temporaryDirectory();
const KEY = "5e".repeat(32);

function read(content: string | Uint8Array, extension = "yaml"): Readonly<Record<string, unknown>> {
  const file = path.join(directory, `config.${extension}`);
  writeFileSync(file, content);
  return Object.fromEntries(readConfigFile(file));
}

test("ordinary spellings are read as they were meant", () => {
  for (const [line, expected] of [
    ["limits-max-data-bytes: 512MiB", 512 << 20],
    ["limits-max-data-bytes: 1.5 Gi", 3 << 29],
    ["limits-max-data-bytes: 2GB", 2e9],
    ["limits-max-keys: 1,000,000", 1e6],
    ["quota-backend-bytes: 2.147483648e+09", 2 ** 31],
    ["limits-max-keys: 1e+06", 1e6],
    ["grpc-keepalive-interval: 7.2e+12", 7_200_000],
    ["backup-retention: 1h 30m", 5_400_000],
    ["backup-retention: 2 weeks", 14 * 86_400_000],
    ["backup-retention: 0", 0],
    ["auth-token-ttl: 60", 60_000],
    ["dashboard-read-only: yes", true],
    ["log-level: INFO", "info"],
    ["name: 01", "01"],
    ["peer-zone: 1.10", "1.10"],
    ["bootstrap-token: 1e3", "1e3"],
    ["data-dir: null", undefined],
    ["join: []", undefined],
    ["bootstrap: {}", undefined],
    ["join: a:1, b:1,", ["a:1", "b:1"]],
  ] as const)
    assert.deepEqual(Object.values(read(`\uFEFF${line}\r\n`))[0], expected, line);
});

test("the members can be a list, a sequence or a mapping", () => {
  const forms = ["a = a:1, b = http://b:1,", "\n  - a=a:1\n  - b=b:1", "\n  a: a:1\n  b: [b:1]", "\n  - a: a:1\n  - b: b:1"];
  const base = "name: a\npeer-listen: a:1\nlisten-client-urls: localhost:2379\nbootstrap: ";
  const files = [
    ...forms.map((form) => read(base + form)),
    { ...read(base), ...read('[bootstrap]\na = "a:1"\nb = "b:1"', "toml") },
  ];
  for (const values of files) {
    const config = new Map(Object.entries(values).map(([name, value]) => [name, { value: value as string, source: "file" }]));
    const { engine, serve } = buildNodeConfig(config);
    assert.deepEqual([engine.bootstrap, serve.listen], [{ a: "a:1", b: "b:1" }, ["http://localhost:2379"]]);
  }
});

test("what could be misread is rejected", () => {
  for (const name of ["backup-retention", "history-max-age", "close-timeout", "peer-remove-after", "slow-request"]) {
    assert.throws(() => read(`${name}: 30`), /add a unit/, name);
    assert.throws(() => read(`${name} = 30`, "toml"), /add a unit/, name);
  }
  assert.throws(() => read("limits-max-data-bytes: 512M"), /such as 512MiB/);
  assert.throws(() => read("limits-max-keys: 1.000"), /must be an integer/);
  assert.throws(() => read("limits-max-keys: 1.25e+01"), /must be an integer/);
  assert.throws(() => read("peer-zone = 1.10", "toml"), /put it in quotes/);
  assert.throws(() => read("data-dir: ~/data"), /nothing has expanded/);
  assert.throws(() => read("name: a\rrole:\u00A0voter\rjoin: a:1"), /line 2, .*no-break space/);
  assert.throws(() => read("name: [a, b]"), /expected one value/);
  for (const encoding of ["utf16le", "latin1"] as const)
    assert.throws(() => read(Buffer.from("data-dir: /café", encoding)), /not UTF-8/, encoding);
});

test("no error quotes a secret", () => {
  for (const [text, extension] of [
    [`peer-join-key: ${KEY}\n name: n1`, "yaml"],
    [`peer-join-key: "${KEY}`, "yaml"],
    [`peer-join-key: *${KEY}`, "yaml"],
    [`peer-join-key: !${KEY}`, "yaml"],
    [`peer-join-key: { a: ${KEY} }`, "yaml"],
    [`{ peer-join-key:${KEY} }`, "yaml"],
    [`peer-join-key:\n${KEY}:`, "yaml"],
    [`log-level: info\n  peer-join-key ${KEY}`, "yaml"],
    [`peer-join-key = "${KEY}"\nname = n1`, "toml"],
    [`peer-join-key = ${KEY}`, "toml"],
  ] as const)
    assert.throws(
      () => read(text, extension),
      (error: Error) => !error.message.includes("5e5e"),
      text,
    );
});
