FROM node:26-slim
ENV NODE_ENV=production
WORKDIR /app
COPY package*.json d-engine*.tgz ./
RUN npm install --omit=dev
COPY . .
# Compose mounts a volume at /bucket, which inherits this owner.
RUN mkdir /data /bucket && chown node /data /bucket
ENV D_ENGINE_DATA_DIR=/data/member
USER node
# Not through npm or a shell, which may not pass on the stop signal.
CMD ["node", "server.js"]
