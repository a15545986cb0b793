/** Executes the demo's commands, one per line. */
import { RequestError, type DemoCluster, type DemoNode } from "./cluster.ts";
import type { PlainKeyValue } from "./protocol.ts";
import { tour } from "./tour.ts";

type Print = (line: string) => void;

export const help: readonly string[] = [
  "put KEY VALUE         write a key",
  "get KEY               read it",
  "del KEY               delete it",
  "cas KEY OLD NEW       write NEW if the value is OLD (- means the key is absent)",
  "range [PREFIX]        list all keys, or those that start with PREFIX",
  "watch PREFIX          print changes as they happen",
  "members               list the members and the leader",
  "kill [NAME]           kill -9 a node (default: the leader)",
  "start NAME            restart a killed node",
  "tour                  run the guided tour",
  "help, quit",
];

const formatKeyValue = (kv: PlainKeyValue): string =>
  `${kv.key} = ${kv.value}   (revision ${kv.revision}, version ${kv.version})`;

/** Splits a line on spaces, except inside double quotes. */
function splitWords(line: string): readonly string[] {
  return [...line.matchAll(/"([^"]*)"|(\S+)/g)].map((match) => match[1] ?? match[2] ?? "");
}

export class Commands {
  readonly #cluster: DemoCluster;
  readonly #print: Print;
  #cursor = 0;
  /** Number of watches per node. They are closed when the node is killed. */
  readonly #watches = new Map<string, number>();

  constructor(cluster: DemoCluster, print: Print) {
    this.#cluster = cluster;
    this.#print = print;
  }

  /** Returns the next running node, round-robin, to show that any node can serve any request. */
  #nextNode(): DemoNode {
    const { running } = this.#cluster;
    const node = running[(this.#cursor += 1) % running.length];
    if (node === undefined) throw new RequestError("no node is running; start one");
    return node;
  }

  #find(name: string): DemoNode | undefined {
    return this.#cluster.nodes.find((node) => node.name === name);
  }

  /** Executes one line. Returns false if the user quits. */
  async run(line: string): Promise<boolean> {
    const [command = "", ...rest] = splitWords(line);
    try {
      return await this.#execute(command, rest);
    } catch (error) {
      if (!(error instanceof RequestError)) throw error;
      this.#print(error.message);
      return true;
    }
  }

  async #execute(command: string, [first, second, third]: readonly string[]): Promise<boolean> {
    const print = this.#print;
    switch (command) {
      case "":
        break;
      case "put": {
        if (first === undefined || second === undefined) return this.#usage("put KEY VALUE");
        print(`ok, revision ${(await this.#nextNode().request({ kind: "put", key: first, value: second })).revision}`);
        break;
      }
      case "get": {
        if (first === undefined) return this.#usage("get KEY");
        const kv = await this.#nextNode().request({ kind: "get", key: first });
        print(kv === undefined ? "(no such key)" : formatKeyValue(kv));
        break;
      }
      case "del": {
        if (first === undefined) return this.#usage("del KEY");
        const { deleted, revision } = await this.#nextNode().request({ kind: "delete", key: first });
        print(deleted === 0 ? "(no such key)" : `deleted, revision ${revision}`);
        break;
      }
      case "cas": {
        if (first === undefined || second === undefined || third === undefined) return this.#usage("cas KEY OLD NEW");
        const expected = second === "-" ? undefined : second;
        print(
          (await this.#nextNode().request({
            kind: "compareAndSwap",
            key: first,
            expected,
            value: third,
          }))
            ? "swapped"
            : "rejected: the value does not match",
        );
        break;
      }
      case "range": {
        const { kvs, revision } = await this.#nextNode().request({ kind: "range", prefix: first });
        for (const kv of kvs) print(formatKeyValue(kv));
        print(`${kvs.length} keys, as of revision ${revision}`);
        break;
      }
      case "watch": {
        if (first === undefined) return this.#usage("watch PREFIX");
        const node = this.#nextNode();
        const { revision } = await node.request({ kind: "watch", prefix: first });
        this.#watches.set(node.name, (this.#watches.get(node.name) ?? 0) + 1);
        print(`watching from revision ${revision + 1}, on ${node.name}`);
        break;
      }
      case "members": {
        for (const member of await this.#nextNode().request({ kind: "members" })) {
          const node = this.#find(member.name);
          const state = node?.isRunning === true ? `pid ${node.pid}${member.isLeader ? ", leader" : ""}` : "not running";
          print(`${member.name}  ${member.address}  ${state}`);
        }
        break;
      }
      case "kill": {
        const node = first === undefined ? await this.#cluster.leader() : this.#find(first);
        if (node?.isRunning !== true) return this.#usage("kill [n1 | n2 | n3] (a running node)");
        await node.kill();
        const running = this.#cluster.running.map(({ name }) => name);
        print(`killed ${node.name}; ${running.join(" and ") || "no node"} ${running.length > 1 ? "are" : "is"} still running`);
        const watches = this.#watches.get(node.name) ?? 0;
        if (watches > 0)
          print(
            `${watches === 1 ? "its watch was" : `its ${watches} watches were`} closed: run watch again to use a running node`,
          );
        this.#watches.delete(node.name);
        if (this.#cluster.running.length >= 2) {
          const leader = await this.#cluster.leader();
          print(`${leader.name} is the leader in term ${(await leader.request({ kind: "leader" })).term}`);
        } else print("quorum lost: writes will block until a second node starts");
        break;
      }
      case "start": {
        const node = first === undefined ? undefined : this.#find(first);
        if (node === undefined || node.isRunning) return this.#usage("start [n1 | n2 | n3] (a stopped node)");
        await node.start();
        print(`started ${node.name}, pid ${node.pid}`);
        break;
      }
      case "tour":
      case "demo":
        if (this.#cluster.running.length < 3) print("the tour needs all three nodes: start the stopped ones");
        else await tour(this.#cluster, print);
        break;
      case "help":
        for (const line of help) print(line);
        break;
      case "quit":
      case "exit":
        return false;
      default:
        print(`unknown command ${command}; type help for a list`);
    }
    return true;
  }

  #usage(text: string): true {
    this.#print(`usage: ${text}`);
    return true;
  }
}
