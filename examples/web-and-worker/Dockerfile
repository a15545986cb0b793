FROM node:26-slim
ENV NODE_ENV=production
WORKDIR /app
COPY package*.json d-engine*.tgz ./
RUN npm install --omit=dev
COPY . .
# A new volume at /data inherits this owner.
RUN mkdir /data && chown node /data
USER node
