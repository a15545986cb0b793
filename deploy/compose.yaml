# Three standalone servers on one machine. Their client ports are published on 127.0.0.1 only.
#
#   echo "D_ENGINE_PEER_JOIN_KEY=$(openssl rand -hex 32)" > deploy/.env
#   docker compose --file deploy/compose.yaml up --build --wait
name: d-engine

x-member: &member
  build: { context: .., dockerfile: deploy/Dockerfile, target: server }
  restart: unless-stopped
  stop_grace_period: 30s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Readiness instead of the image's liveness check, so that --wait and depends_on wait for a quorum.
  healthcheck:
    test: [CMD, node, -e, "fetch('http://127.0.0.1:2381/readyz').then(({ ok }) => process.exit(ok ? 0 : 1))"]
    interval: 5s
    start_period: 1m

x-environment: &environment
  D_ENGINE_PEER_LISTEN: https://0.0.0.0:2380
  D_ENGINE_BOOTSTRAP: n1=https://n1:2380,n2=https://n2:2380,n3=https://n3:2380
  D_ENGINE_PEER_JOIN_KEY: ${D_ENGINE_PEER_JOIN_KEY:?generate one with openssl rand -hex 32}
  # The client port has no TLS. Only this machine and the containers on this network can reach it.
  D_ENGINE_INSECURE: "true"

services:
  n1:
    <<: *member
    environment:
      <<: *environment
      D_ENGINE_NAME: n1
      D_ENGINE_PEER_ADVERTISE: https://n1:2380
      D_ENGINE_ADVERTISE_CLIENT_URLS: http://n1:2379
    ports: ["127.0.0.1:2379:2379"]
    volumes: ["n1:/data"]
  n2:
    <<: *member
    environment:
      <<: *environment
      D_ENGINE_NAME: n2
      D_ENGINE_PEER_ADVERTISE: https://n2:2380
      D_ENGINE_ADVERTISE_CLIENT_URLS: http://n2:2379
    ports: ["127.0.0.1:22379:2379"]
    volumes: ["n2:/data"]
  n3:
    <<: *member
    environment:
      <<: *environment
      D_ENGINE_NAME: n3
      D_ENGINE_PEER_ADVERTISE: https://n3:2380
      D_ENGINE_ADVERTISE_CLIENT_URLS: http://n3:2379
    ports: ["127.0.0.1:32379:2379"]
    volumes: ["n3:/data"]

volumes:
  n1:
  n2:
  n3:
