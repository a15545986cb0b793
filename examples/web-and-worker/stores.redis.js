// What stores.js looks like on Redis. It needs ioredis and @keyv/redis.
import KeyvRedis from "@keyv/redis";
import { Keyv } from "keyv";

const url = process.env.REDIS_URL;

export const connection = { url };

export const openCache = async () => new Keyv({ store: new KeyvRedis(url) });
