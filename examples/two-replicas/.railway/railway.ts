// Set these variables on the service, and run `railway config apply`. It needs `npm install --save-dev railway`.
import { defineRailway, preserve, project, service } from "railway/iac";

// Set both URLs to ${{Postgres.DATABASE_URL}}. With a bucket instead, add AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
const SECRETS = [
  "SESSION_SECRET",
  "D_ENGINE_PEER_JOIN_KEY",
  "D_ENGINE_DISCOVERY",
  "D_ENGINE_BACKUP_URL",
  "D_ENGINE_BACKUP_ENCRYPTION_KEY",
];

const app = service("two-replicas", {
  replicas: 2,
  // Without it, the old replicas are stopped before the new ones have the data.
  healthcheck: "/readyz",
  // By default, Railway gives up on a replica after ten restarts.
  deploy: { restartPolicyType: "ALWAYS" },
  env: {
    // The default of 0 leaves no time to finish requests, or to seal the backup.
    RAILWAY_DEPLOYMENT_DRAINING_SECONDS: "30",
    ...Object.fromEntries(SECRETS.map((name) => [name, preserve()])),
  },
});

export default defineRailway(() => project("two-replicas", { resources: [app] }));
