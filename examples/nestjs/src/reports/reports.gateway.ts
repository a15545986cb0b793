import { WebSocketGateway, WebSocketServer } from "@nestjs/websockets";
import { Server } from "socket.io";
import type { Report } from "./report.js";

// Long polling would need sticky sessions.
@WebSocketGateway({ transports: ["websocket"] })
export class ReportsGateway {
  @WebSocketServer() private readonly server!: Server;

  announce(report: Report) {
    this.server.emit("report", report);
  }
}
