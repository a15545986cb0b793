"""A queue worker that needs only the standard library: python3 worker.py QUEUE http://node1:2379 http://node2:2379 ..."""
import http.client, itertools, json, sys, threading, time, urllib.error, urllib.request

queue, members = sys.argv[1], sys.argv[2:]

def post(path, **body):
    """Tries each member in turn until one responds. Returns None if the claim has ended."""
    for member in itertools.cycle(members):
        try:
            with urllib.request.urlopen(f"{member}/v1/queues/{queue}/{path}", json.dumps(body).encode(), timeout=30) as response:
                return json.load(response)
        except urllib.error.HTTPError as error:
            if error.code == 409: return None
            if error.code < 500 and error.code != 429: raise RuntimeError(error.read().decode()) from None
        except (OSError, http.client.HTTPException): pass
        time.sleep(0.2)

def keep_alive(claim, stop):
    while not stop.wait(1):
        if (reply := post(f"{claim}/heartbeat")) is None or reply["isCanceling"]: stop.set()

def handle(data, stop):
    stop.wait(data["seconds"])  # Your work goes here. It should end early once stop is set.
    return {"by": "python"}

while True:
    if job := post("claims", ttlMs=5000).get("job"):
        claim, stop = f"claims/{job['claim']}", threading.Event()
        threading.Thread(target=keep_alive, args=(claim, stop), daemon=True).start()
        try: post(f"{claim}/complete", result=handle(job.get("data"), stop))
        except Exception as error: post(f"{claim}/fail", message=repr(error)[:1000])
        stop.set()
