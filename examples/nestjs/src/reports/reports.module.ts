import { BullModule } from "@nestjs/bullmq";
import { Module } from "@nestjs/common";
import { ReportsController } from "./reports.controller.js";
import { ReportsGateway } from "./reports.gateway.js";
import { ReportsProcessor } from "./reports.processor.js";

const processors = process.env.WORKER === "false" ? [] : [ReportsProcessor];

@Module({
  imports: [
    BullModule.registerQueue({
      name: "reports",
      defaultJobOptions: { attempts: 3, removeOnComplete: 1_000 },
    }),
  ],
  controllers: [ReportsController],
  providers: [ReportsGateway, ...processors],
})
export class ReportsModule {}
