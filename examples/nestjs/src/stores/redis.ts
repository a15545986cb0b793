import KeyvRedis from "@keyv/redis";
import { ThrottlerStorageRedisService } from "@nest-lab/throttler-storage-redis";
import { Module, type OnApplicationShutdown } from "@nestjs/common";
import { createAdapter } from "@socket.io/redis-adapter";
import { Redis } from "ioredis";

const url = process.env.REDIS_URL ?? "redis://127.0.0.1:6379";
const redis = new Redis(url);
const subscriber = redis.duplicate();

@Module({})
class RedisModule implements OnApplicationShutdown {
  async onApplicationShutdown() {
    await Promise.all([redis.quit(), subscriber.quit()]);
  }
}

export const stores = {
  /** Closes the connections with the application. */
  module: RedisModule,
  queues: { connection: { url } },
  cache: async () => new KeyvRedis(url),
  throttler: async () => new ThrottlerStorageRedisService(redis),
  sockets: async () => createAdapter(redis, subscriber),
  isReady: async () => (await redis.ping()) === "PONG",
};
