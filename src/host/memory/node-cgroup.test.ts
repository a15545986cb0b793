import assert from "node:assert/strict";
import { test } from "node:test";
import { cgroupMemoryLimit } from "./node-cgroup.ts";

const V1_UNLIMITED = "9223372036854771712";

function limitOf(membership: string, files: Record<string, string | number>, reported = 0) {
  const read = (path: string) =>
    path === "/proc/self/cgroup" ? membership : files[path.replace("/sys/fs/cgroup", "")]?.toString();
  return cgroupMemoryLimit({ read, constrainedMemory: () => reported });
}

test("on cgroup v1, a parent's limit counts, and a reservation does not", () => {
  const membership = "5:cpu,cpuacct:/other\n4:memory:/task/app\n0::/\n";
  for (const directory of ["/memory", "/memory/task/app"]) {
    const files = (softLimit: string | number) => ({
      [`${directory}/memory.stat`]: "cache 0\nhierarchical_memory_limit 2048\nhierarchical_memsw_limit 4096\n",
      [`${directory}/memory.soft_limit_in_bytes`]: `${softLimit}\n`,
    });
    assert.equal(limitOf(membership, files(V1_UNLIMITED)), 2048);
    assert.equal(limitOf(membership, files(128), 128), 2048);
    assert.equal(limitOf(membership, files(V1_UNLIMITED), 512), 512);
  }
});

test("on cgroup v2, the lowest limit of any ancestor counts", () => {
  const files = { "/task/app/memory.max": "max\n", "/task/memory.max": "2048\n", "/sibling/memory.max": "1\n" };
  assert.equal(limitOf("0::/task/app\n", files), 2048);
  assert.equal(limitOf("0::/task/app\n", { ...files, "/task/memory.high": "1024\n" }), 1024);
  assert.equal(limitOf("0::/\n", { "/memory.max": "512\n" }, 512), 512);
});

test("where no cgroup can be read, the runtime's figure counts", () => {
  assert.equal(limitOf("", {}), Number.POSITIVE_INFINITY);
  for (const membership of ["", "4:memory:/app\n", "0::/app\n"]) assert.equal(limitOf(membership, {}, 512), 512);
});
