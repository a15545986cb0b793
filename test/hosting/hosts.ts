/** The containers of an imitated platform. This process must have a network namespace of its own, which becomes their router. */
import { execFile, spawn, type ChildProcess } from "node:child_process";
import { once } from "node:events";
import { createInterface } from "node:readline";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { LinuxNamespace } from "../chaos/namespaces.ts";
import type { Platform } from "./platforms.ts";

/** The router's own address, which every host reaches. */
export const GATEWAY = "192.0.2.1";
const PEER_PORT = 2380;

async function route(...lines: readonly string[]): Promise<void> {
  await promisify(execFile)("sh", ["-ec", `PATH=$PATH:/usr/sbin:/sbin\n${lines.join("\n")}`]);
}

/** Packets for a host that is gone are dropped, as in most clouds. */
export function startRouter(): Promise<void> {
  return route(
    `ip address add ${GATEWAY}/32 dev lo`,
    "echo 1 > /proc/sys/net/ipv4/ip_forward",
    "echo 1 > /proc/sys/net/ipv6/conf/all/forwarding",
    "echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad",
    "ip route add blackhole default",
    "ip -6 route add blackhole default",
  );
}

export class Container {
  /** Its output. Each line begins with the time in seconds. */
  readonly lines: string[] = [];
  readonly number: number;
  readonly name: string;
  readonly ipv4: string;
  readonly ipv6: string;
  #namespace: LinuxNamespace | undefined;
  #child: ChildProcess | undefined;
  #exited: Promise<unknown> | undefined;
  #blocksIpv4 = false;

  /** Containers with the same number have the same name and addresses. */
  constructor(number: number) {
    this.number = number;
    this.name = `host${number}`;
    this.ipv4 = `10.0.${number}.2`;
    this.ipv6 = `fd00:0:0:${number}::2`;
  }

  get isRunning(): boolean {
    return this.#child?.exitCode === null && this.#child.signalCode === null;
  }

  async start(options: {
    readonly network: Platform["network"] | "dial-only";
    readonly file: string;
    readonly env: Readonly<Record<string, string>>;
  }): Promise<void> {
    const { network, file, env } = options;
    const { number, name, ipv4, ipv6 } = this;
    const namespace = (this.#namespace = await LinuxNamespace.open());
    const [gateway4, gateway6] = [`10.0.${number}.1`, `fd00:0:0:${number}::1`];
    this.#blocksIpv4 = network !== "ipv4";
    const ifIpv6 = (...lines: string[]): string[] => (network === "ipv6" ? lines : []);
    await route(
      `ip link add ${name} type veth peer name eth0 netns ${namespace.pid}`,
      `ip address add ${gateway4}/24 dev ${name}`,
      `ip link set ${name} up`,
      ...ifIpv6(`ip address add ${gateway6}/64 dev ${name} nodad`),
      ...(this.#blocksIpv4 ? [`ip rule add ${this.#rule}`] : []),
    );
    await namespace.run([
      "echo 0 > /proc/sys/net/ipv6/conf/eth0/accept_dad",
      `ip address add ${ipv4}/24 dev eth0`,
      "ip link set eth0 up",
      `ip route add default via ${gateway4}`,
      ...ifIpv6(`ip address add ${ipv6}/64 dev eth0 nodad`, `ip -6 route add default via ${gateway6}`),
      "until ip link show eth0 | grep -q 'state UP'; do sleep 0.05; done",
    ]);
    const [program, ...args] = [...namespace.launcher, "unshare", "--uts", "sh", "-c", `hostname ${name} && exec "$0" "$1"`];
    const child = (this.#child = spawn(program, [...args, process.execPath, file], { env }));
    this.#exited = once(child, "close");
    for (const input of [child.stdout, child.stderr])
      createInterface({ input }).on("line", (line) => this.lines.push(`${(performance.now() / 1_000).toFixed(2)} ${line}`));
  }

  get #rule(): string {
    return `to ${this.ipv4} ipproto 6 dport ${PEER_PORT} blackhole`;
  }

  /** Resolves with its exit status, or null if it had to be killed. With `vanishes`, its connections are not even reset. */
  async stop({
    signal,
    graceMs,
    vanishes,
  }: Pick<Platform, "signal" | "graceMs"> & { readonly vanishes: boolean }): Promise<number | null> {
    const child = this.#child!;
    if (vanishes) await route(`ip link set ${this.name} down`);
    child.kill(signal);
    await Promise.race([this.#exited, sleep(graceMs, undefined, { ref: false })]);
    child.kill("SIGKILL");
    await this.#exited;
    await route(`ip link delete ${this.name}`, ...(this.#blocksIpv4 ? [`ip rule delete ${this.#rule}`] : []));
    await this.#namespace!.close();
    return child.exitCode;
  }
}
