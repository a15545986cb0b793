import { test } from "node:test";
import { setFlagsFromString } from "node:v8";
import { runInNewContext } from "node:vm";
import { Engine } from "../../../index.ts";
import { until } from "../../../host/test/until.ts";

test("an idle subscriber does not keep its last message", async () => {
  setFlagsFromString("--expose-gc");
  const collectGarbage = runInNewContext("gc") as () => void;
  await using engine = await Engine.open({ dataDir: "memory:" });
  let received: WeakRef<ArrayBufferLike> | undefined;
  const decode = ({ buffer }: Uint8Array): number => {
    received = new WeakRef(buffer);
    return 0;
  };
  const channel = engine.channel("pages", { codec: { encode: (length: number) => new Uint8Array(length), decode } });
  const subscription = channel.subscribe();
  await subscription.ready();
  const events = subscription[Symbol.asyncIterator]();
  await Promise.all([events.next(), channel.publish(2 << 20)]);
  const idle = events.next();
  await until(() => {
    collectGarbage();
    return received!.deref() === undefined;
  });
  await subscription.close();
  await idle;
});
