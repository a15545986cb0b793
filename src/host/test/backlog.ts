import { once } from "node:events";
import { connect } from "node:net";

/** Connects to the Unix socket of a suspended process until the kernel queues no more. */
export async function fillBacklog(path: string): Promise<void> {
  for (let isQueued = true; isQueued;) {
    const socket = connect(path);
    isQueued = await once(socket, "connect").then(
      () => true,
      () => false,
    );
    socket.destroy();
  }
}
