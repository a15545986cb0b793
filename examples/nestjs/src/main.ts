import { NestFactory } from "@nestjs/core";
import { IoAdapter } from "@nestjs/platform-socket.io";
import type { ServerOptions } from "socket.io";
import { stores } from "#stores";
import { AppModule } from "./app.module.js";

const adapter = await stores.sockets();

/** Carries broadcasts to the clients of every process. */
class SharedIoAdapter extends IoAdapter {
  override createIOServer(port: number, options: ServerOptions) {
    return super.createIOServer(port, { ...options, adapter });
  }
}

const app = await NestFactory.create(AppModule, { abortOnError: false });
app.useWebSocketAdapter(new SharedIoAdapter(app));
app.enableShutdownHooks();
await app.listen(process.env.PORT ?? 3000);
console.log(`listening on ${await app.getUrl()}`);
