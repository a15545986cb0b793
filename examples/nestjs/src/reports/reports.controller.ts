import { InjectQueue } from "@nestjs/bullmq";
import { Cache, CACHE_MANAGER } from "@nestjs/cache-manager";
import {
  Controller,
  Delete,
  Get,
  HttpCode,
  Inject,
  NotFoundException,
  Param,
  Post,
  UseGuards,
} from "@nestjs/common";
import { ThrottlerGuard } from "@nestjs/throttler";
import { Queue } from "bullmq";
import { cacheKeyOf, type Report } from "./report.js";

@Controller("reports/:topic")
export class ReportsController {
  constructor(
    @InjectQueue("reports") private readonly queue: Queue<string>,
    @Inject(CACHE_MANAGER) private readonly cache: Cache,
  ) {}

  @Post()
  @HttpCode(202)
  @UseGuards(ThrottlerGuard)
  async order(@Param("topic") topic: string) {
    const job = await this.queue.add("build", topic);
    return { jobId: job.id };
  }

  @Get()
  async find(@Param("topic") topic: string) {
    const report = await this.cache.get<Report>(cacheKeyOf(topic));
    if (!report) throw new NotFoundException();
    return report;
  }

  @Delete()
  @HttpCode(204)
  async remove(@Param("topic") topic: string) {
    await this.cache.del(cacheKeyOf(topic));
  }
}
