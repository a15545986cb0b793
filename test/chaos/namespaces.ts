/**
 * Builds virtual hosts from Linux namespaces, using util-linux and iproute2. Each host has its own
 * network and mount namespaces, and a veth pair to a router, which is another namespace.
 *
 * The namespaces are anonymous and leave the real host's network untouched. Each is held by a
 * process that exits when its stdin from this process closes, so the kernel cleans up everything
 * even after `kill -9`. `ip netns add` would leak them.
 */
import { execFile, spawn, type ChildProcess } from "node:child_process";
import { promisify } from "node:util";

/** Non-root users gain the privileges through a user namespace, if the host allows it. */
const IS_ROOT = process.getuid?.() === 0;
const ENV = { ...process.env, PATH: `${process.env["PATH"]}:/usr/sbin:/sbin` };

/** A network namespace paired with a mount namespace. */
export class LinuxNamespace {
  readonly #holder: ChildProcess;
  readonly #exited: Promise<unknown>;

  private constructor(holder: ChildProcess) {
    this.#holder = holder;
    this.#exited = new Promise((resolve) => holder.on("close", resolve));
  }

  /** Creates a namespace that can be connected to `parent` with a veth pair. */
  static async open(parent?: LinuxNamespace): Promise<LinuxNamespace> {
    const userFlags = IS_ROOT || parent !== undefined ? [] : ["--map-root-user"];
    const [program, ...args] = [...(parent?.launcher ?? []), "unshare", ...userFlags, "--net", "--mount"];
    // The holder is detached so that Ctrl-C does not tear down the network while a run shuts down.
    const holder = spawn(program, [...args, "sh", "-c", "ip link set lo up && echo && exec cat"], { env: ENV, detached: true });
    const namespace = new LinuxNamespace(holder);
    await new Promise((resolve, reject) => {
      let stderr = "";
      holder.stderr.on("data", (bytes: Buffer) => (stderr += String(bytes)));
      holder.stdout.once("data", resolve);
      holder.on("error", reject).on("close", () => reject(new Error(stderr)));
    });
    return namespace;
  }

  get pid(): number {
    return this.#holder.pid ?? 0;
  }

  /**
   * Command prefix that runs a command in this namespace. The kernel kills the command when this
   * process exits, because a paused one would keep the namespace alive forever.
   */
  get launcher(): readonly string[] {
    const userFlags = IS_ROOT ? [] : ["--user", "--preserve-credentials"];
    return ["nsenter", `--target=${this.pid}`, ...userFlags, "--net", "--mount", "setpriv", "--pdeathsig=KILL"];
  }

  /** Runs shell commands in this namespace. Rejects on the first failure. */
  async run(lines: readonly string[]): Promise<void> {
    const [program, ...args] = [...this.launcher, "sh", "-ec", lines.join("\n")];
    await promisify(execFile)(program, args, { env: ENV });
  }

  async close(): Promise<void> {
    this.#holder.kill("SIGKILL");
    await this.#exited;
  }
}

export interface RoutedMachine {
  readonly namespace: LinuxNamespace;
  readonly ip: string;
  /** The router's end of the veth pair. The host's end is eth0. */
  readonly device: string;
}

/** A router and up to 255 hosts. Host N has the address 10.0.N.2. */
export class NamespaceRouter {
  readonly namespace: LinuxNamespace;
  readonly #machines: LinuxNamespace[] = [];

  private constructor(namespace: LinuxNamespace) {
    this.namespace = namespace;
  }

  static async open(): Promise<NamespaceRouter> {
    return new NamespaceRouter(await LinuxNamespace.open());
  }

  async addMachine(): Promise<RoutedMachine> {
    const namespace = await LinuxNamespace.open(this.namespace);
    const number = this.#machines.push(namespace);
    const [device, gateway, ip] = [`cable${number}`, `10.0.${number}.1`, `10.0.${number}.2`];
    await this.namespace.run([
      `ip link add name ${device} type veth peer name eth0 netns ${namespace.pid}`,
      `ip address add ${gateway}/24 dev ${device}`,
      `ip link set ${device} up`,
      `echo 1 > /proc/sys/net/ipv4/conf/${device}/forwarding`,
    ]);
    await namespace.run([`ip address add ${ip}/24 dev eth0`, "ip link set eth0 up", `ip route add default via ${gateway}`]);
    return { namespace, ip, device };
  }

  async close(): Promise<void> {
    await Promise.all([this.namespace, ...this.#machines].map((namespace) => namespace.close()));
  }
}
