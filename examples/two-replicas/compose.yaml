# Put SESSION_SECRET and D_ENGINE_PEER_JOIN_KEY in .env, run `docker compose up --build --wait`, and open http://localhost:8080.
# Both replicas are on one machine, so a volume serves as their bucket.
services:
  app:
    build: .
    deploy: { replicas: 2 }
    restart: unless-stopped
    stop_grace_period: 30s
    environment:
      SESSION_SECRET: ${SESSION_SECRET:?generate one with openssl rand -hex 32}
      D_ENGINE_PEER_JOIN_KEY: ${D_ENGINE_PEER_JOIN_KEY:?generate one with openssl rand -hex 32}
      D_ENGINE_DISCOVERY: file:///bucket
      D_ENGINE_BACKUP_URL: file:///bucket
      D_ENGINE_CLOSE_TIMEOUT: 28s
    volumes: ["bucket:/bucket"]
    healthcheck:
      test: [CMD, node, -e, "fetch('http://127.0.0.1:8080/readyz').then(({ ok }) => process.exit(ok ? 0 : 1))"]
      interval: 5s

  proxy:
    image: caddy:2
    restart: unless-stopped
    ports: ["8080:80"]
    configs: [{ source: caddy, target: /etc/caddy/Caddyfile }]

configs:
  caddy:
    # Compose stops the old replicas before it starts the new ones, so requests wait here meanwhile.
    content: |
      :80 {
        reverse_proxy {
          dynamic a app 8080 {
            refresh 1s
          }
          lb_try_duration 30s
        }
      }

volumes:
  bucket:
