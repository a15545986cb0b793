"""Takes a lock with aetcd or etcd3gw, prints "held", and waits to be killed.

    locks.py LIBRARY HOST:PORT NAME
"""
import asyncio
import sys

library, endpoint, name = sys.argv[1:]
host, port = endpoint.split(":")


async def main():
    if library == "aetcd":
        import aetcd

        client = aetcd.Client(host, int(port))
        await client.connect()
        is_held = await client.lock(name.encode()).acquire()
    else:
        import etcd3gw

        is_held = etcd3gw.client(host, int(port), api_path="/v3/").lock(name).acquire()
    print("held" if is_held else "not held", flush=True)
    await asyncio.sleep(3600)


asyncio.run(main())
