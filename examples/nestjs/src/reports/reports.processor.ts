import { Processor, WorkerHost } from "@nestjs/bullmq";
import { Cache, CACHE_MANAGER } from "@nestjs/cache-manager";
import { Inject } from "@nestjs/common";
import type { Job } from "bullmq";
import { cacheKeyOf, type Report } from "./report.js";
import { ReportsGateway } from "./reports.gateway.js";

@Processor("reports")
export class ReportsProcessor extends WorkerHost {
  constructor(
    @Inject(CACHE_MANAGER) private readonly cache: Cache,
    private readonly gateway: ReportsGateway,
  ) {
    super();
  }

  async process({ data: topic }: Job<string>) {
    const report: Report = { topic, builtBy: process.pid };
    await this.cache.set(cacheKeyOf(topic), report);
    this.gateway.announce(report);
  }
}
