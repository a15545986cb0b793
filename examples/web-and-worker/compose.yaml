# Run `docker compose up --build`. All three services open the same directory on one volume.
x-app: &app
  build: .
  environment:
    D_ENGINE_DATA_DIR: /data/d-engine
  volumes: ["data:/data"]

services:
  migrate:
    <<: *app
    # Not through npm or a shell, which may not pass on the stop signal.
    command: [node, migrate.js]

  web:
    <<: *app
    command: [node, web.js]
    restart: unless-stopped
    ports: ["8080:8080"]
    depends_on:
      migrate: { condition: service_completed_successfully }

  worker:
    <<: *app
    command: [node, worker.js]
    restart: unless-stopped
    # As long as your longest job. By default, Docker kills a container after ten seconds.
    stop_grace_period: 10m
    depends_on:
      migrate: { condition: service_completed_successfully }

volumes:
  data:
