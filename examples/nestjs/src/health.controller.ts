import { Controller, Get, ServiceUnavailableException } from "@nestjs/common";
import { stores } from "#stores";

@Controller()
export class HealthController {
  @Get("readyz")
  async checkReadiness() {
    if (!(await stores.isReady())) throw new ServiceUnavailableException();
  }
}
