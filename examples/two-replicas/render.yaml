# Render asks for the values marked `sync: false`. Set both URLs to your database's internal URL.
# With a bucket instead, add AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY to both services.
services:
  - type: web
    name: two-replicas
    runtime: docker
    # A free instance accepts no connections from its peer.
    plan: starter
    numInstances: 2
    healthCheckPath: /readyz
    maxShutdownDelaySeconds: 30
    envVars:
      - { key: SESSION_SECRET, generateValue: true }
      - { key: D_ENGINE_PEER_JOIN_KEY, generateValue: true }
      - { key: D_ENGINE_DISCOVERY, sync: false }
      - { key: D_ENGINE_BACKUP_URL, sync: false }
      - { key: D_ENGINE_BACKUP_ENCRYPTION_KEY, sync: false }

  # Optional. A worker can only dial out, so it runs jobs but never votes.
  - type: worker
    name: two-replicas-jobs
    runtime: docker
    plan: starter
    dockerCommand: node jobs.js
    envVars:
      - { key: D_ENGINE_PEER_JOIN_KEY, fromService: { type: web, name: two-replicas, envVarKey: D_ENGINE_PEER_JOIN_KEY } }
      - { key: D_ENGINE_DISCOVERY, fromService: { type: web, name: two-replicas, envVarKey: D_ENGINE_DISCOVERY } }
