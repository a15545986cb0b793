import { BullModule } from "@nestjs/bullmq";
import { CacheModule } from "@nestjs/cache-manager";
import { Module } from "@nestjs/common";
import { ThrottlerModule } from "@nestjs/throttler";
import { Keyv } from "keyv";
import { stores } from "#stores";
import { HealthController } from "./health.controller.js";
import { ReportsModule } from "./reports/reports.module.js";

@Module({
  imports: [
    stores.module,
    BullModule.forRoot(stores.queues),
    CacheModule.registerAsync({
      isGlobal: true,
      useFactory: async () => ({
        stores: [new Keyv({ store: await stores.cache() })],
        ttl: 3_600_000,
      }),
    }),
    ThrottlerModule.forRootAsync({
      useFactory: async () => ({
        // Each report may be ordered three times a minute.
        throttlers: [{ limit: 3, ttl: 60_000 }],
        getTracker: (request) => request.params.topic,
        storage: await stores.throttler(),
      }),
    }),
    ReportsModule,
  ],
  controllers: [HealthController],
})
export class AppModule {}
