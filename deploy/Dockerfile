# Build from the root of the repository:
#
#   docker build --file deploy/Dockerfile --tag d-engine .                    # the standalone server
#   docker build --file deploy/Dockerfile --tag d-engine-app --target app .   # an application that embeds the engine

FROM node:26-slim AS build
WORKDIR /src
COPY . .
RUN npm run build && npm ci --omit=dev --ignore-scripts --no-audit --no-fund

FROM node:26-slim AS base
WORKDIR /app
COPY --from=build /src/package.json /src/LICENSE /app/node_modules/d-engine/
COPY --from=build /src/dist /app/node_modules/d-engine/dist
COPY --from=build /src/node_modules /app/node_modules/d-engine/node_modules
RUN ln -s /app/node_modules/d-engine/dist/cli/main.js /usr/local/bin/d-engine && mkdir /data && chown 1000:1000 /data
# Numeric, because Kubernetes cannot verify runAsNonRoot for a name.
USER 1000:1000
VOLUME /data
# A subdirectory, because the root of a volume may contain lost+found.
ENV D_ENGINE_DATA_DIR=/data/member

FROM base AS app
COPY deploy/app.mjs /app/
EXPOSE 2380 8080
HEALTHCHECK --start-period=10m CMD ["node", "-e", "fetch('http://127.0.0.1:8080/livez').then(({ ok }) => process.exit(ok ? 0 : 1))"]
CMD ["node", "/app/app.mjs"]

FROM base AS server
ENV D_ENGINE_LISTEN_CLIENT_URLS=http://0.0.0.0:2379
ENV D_ENGINE_LISTEN_METRICS_URLS=http://0.0.0.0:2381
EXPOSE 2379 2380 2381
# Liveness, not readiness: orchestrators replace unhealthy containers, which cannot restore a quorum.
HEALTHCHECK --start-period=10m CMD ["node", "-e", "fetch('http://127.0.0.1:2381/livez').then(({ ok }) => process.exit(ok ? 0 : 1))"]
ENTRYPOINT ["d-engine"]
CMD ["serve"]
