# /// script
# requires-python = ">=3.15"
# ///
"""A queue worker that needs only the standard library: python3 worker.py QUEUE http://node1:2379 http://node2:2379 ..."""
import http.client, json, os, socket, sys, threading, time, urllib.error, urllib.parse, urllib.request

queue, members = urllib.parse.quote(sys.argv[1], safe=""), sys.argv[2:]
TIMEOUT, TTL, WAIT = 2, 10, 5  # In seconds. A claim must outlast several timeouts, because a member may hang.
current = 0

def post(path, **body):
    """Stays with a member for as long as it responds. Every request is safe to repeat. Returns None if the claim was lost."""
    global current
    data, timeout = json.dumps(body).encode(), TIMEOUT + body.get("waitMs", 0) / 1000
    while True:
        tried = current
        try:
            with urllib.request.urlopen(f"{members[tried]}/v1/queues/{queue}/{path}", data, timeout) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            if error.code == 409: return None
            if error.code < 500 and error.code != 429: raise RuntimeError(error.read().decode()) from None
        except OSError, http.client.HTTPException: pass
        if current == tried: current = (tried + 1) % len(members)
        time.sleep(0.2)

def keep_alive(claim, stop):
    while not stop.wait(1):
        if (reply := post(f"{claim}/heartbeat")) is None or reply["isCanceling"]: stop.set()

def handle(data, stop):
    stop.wait(data["seconds"])  # Your work goes here. It should end early once stop is set.
    return {"by": "python"}

while True:
    job = post("claims", ttlMs=TTL * 1000, waitMs=WAIT * 1000, worker=f"{socket.gethostname()}/{os.getpid()}").get("job")
    # The first heartbeat confirms the claim, so that a job that kills its workers uses up its stalls.
    if job and post(f"claims/{job['claim']}/heartbeat"):
        claim, stop = f"claims/{job['claim']}", threading.Event()
        threading.Thread(target=keep_alive, args=(claim, stop), daemon=True).start()
        try: post(f"{claim}/complete", result=handle(job.get("data"), stop))
        except Exception as error: post(f"{claim}/fail", name=type(error).__name__, message=str(error))
        stop.set()
