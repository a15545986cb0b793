/**
 * Makes machines out of Linux's namespaces. Each has its own network and its own mounts, and a
 * cable (veth) to a router, which is one more namespace. The tools are util-linux and iproute2.
 *
 * The namespaces have no names, and nothing is added to the real machine's network. A process holds
 * each of them, and ends when its input from this process ends. So the kernel removes everything
 * when this process is gone, even after `kill -9`. `ip netns add` would leave it behind.
 */
import { execFile, spawn, type ChildProcess } from "node:child_process";
import { promisify } from "node:util";

/** Other users than root get the rights in a user namespace, if the machine allows that. */
const IS_ROOT = process.getuid?.() === 0;
const ENV = { ...process.env, PATH: `${process.env["PATH"]}:/usr/sbin:/sbin` };

/** A network namespace together with a mount namespace. */
export class LinuxNamespace {
  readonly #holder: ChildProcess;
  readonly #ended: Promise<unknown>;

  private constructor(holder: ChildProcess) {
    this.#holder = holder;
    this.#ended = new Promise((resolve) => holder.on("close", resolve));
  }

  /** Makes a namespace. A cable can lead to it from `beside`. */
  static async open(beside?: LinuxNamespace): Promise<LinuxNamespace> {
    const user = IS_ROOT || beside !== undefined ? [] : ["--map-root-user"];
    const [program, ...words] = [...(beside?.launcher ?? []), "unshare", ...user, "--net", "--mount"];
    // The holder is detached, because Ctrl-C must not take the network away from a run that ends.
    const holder = spawn(program, [...words, "sh", "-c", "ip link set lo up && echo && exec cat"], { env: ENV, detached: true });
    const namespace = new LinuxNamespace(holder);
    await new Promise((resolve, reject) => {
      let said = "";
      holder.stderr.on("data", (bytes: Buffer) => (said += String(bytes)));
      holder.stdout.once("data", resolve);
      holder.on("error", reject).on("close", () => reject(new Error(said)));
    });
    return namespace;
  }

  get pid(): number {
    return this.#holder.pid ?? 0;
  }

  /**
   * The words before a command that make it run in this namespace. The kernel kills the command
   * when this process ends, because a paused one would keep the namespace for ever.
   */
  get launcher(): readonly string[] {
    const user = IS_ROOT ? [] : ["--user", "--preserve-credentials"];
    return ["nsenter", `--target=${this.pid}`, ...user, "--net", "--mount", "setpriv", "--pdeathsig=KILL"];
  }

  /** Runs lines of the shell in this namespace. Rejects at the first one that fails. */
  async run(lines: readonly string[]): Promise<void> {
    const [program, ...words] = [...this.launcher, "sh", "-ec", lines.join("\n")];
    await promisify(execFile)(program, words, { env: ENV });
  }

  async close(): Promise<void> {
    this.#holder.kill("SIGKILL");
    await this.#ended;
  }
}

export interface RoutedMachine {
  readonly namespace: LinuxNamespace;
  readonly ip: string;
  /** The router's end of the cable. The machine's own end is eth0. */
  readonly device: string;
}

/** A router and its machines, 255 at most. Machine N has the address 10.0.N.2. */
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
