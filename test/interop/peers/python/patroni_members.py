"""Tests a server through Patroni, the high-availability manager for PostgreSQL.

Two Patroni members, without their databases, share the keys of one cluster through Patroni's own
client. On failure, the program prints the reason and exits with status 1.

    patroni_members.py HOST:PORT
"""
import json
import os
import sys
import time

from patroni.dcs import get_dcs

WAIT_SECONDS = 30

# The lease must not expire between two renewals, even on a busy machine.
TTL_SECONDS = 5


def check(holds, text, *more):
    if not holds:
        print(text, *more)
        sys.stdout.flush()
        os._exit(1)


def member(name, address):
    """Creates Patroni's DCS client as its daemon does. The client watches the keys in a background thread."""
    return get_dcs(
        {
            "scope": "main",
            "namespace": "/service/",
            "name": name,
            "ttl": TTL_SECONDS,
            "loop_wait": 1,
            "retry_timeout": 10,
            "etcd3": {"host": address},
        }
    )


def seen(dcs, text, holds):
    """Waits until this member's view of the cluster meets the condition, and returns that view."""
    until = time.monotonic() + WAIT_SECONDS
    while True:
        cluster = dcs.get_cluster()
        if holds(cluster):
            return cluster
        check(time.monotonic() < until, "not seen in time:", text, cluster)
        time.sleep(0.02)


def bootstrap(first, second):
    check(first.initialize(create_new=True, sysid="7000000000000000001"), "the first initializes the cluster")
    check(not second.initialize(create_new=True, sysid="7000000000000000002"), "the second must not initialize it again")
    check(first.set_config_value(json.dumps({"ttl": TTL_SECONDS})), "configuration")
    for dcs, port in ((first, 5432), (second, 5433)):
        check(dcs.touch_member({"conn_url": f"postgres://127.0.0.1:{port}/postgres", "state": "running"}), "a member's key")
    for dcs in (first, second):
        cluster = seen(dcs, "both members", lambda cluster: len(cluster.members) == 2 and cluster.config)
        check(cluster.initialize == "7000000000000000001" and cluster.config.data == {"ttl": TTL_SECONDS}, "the cluster's keys", cluster)
        check(cluster.is_unlocked(), "nobody leads yet", cluster)


def leader_lock(first, second):
    check(first.acquire_leader_lock(), "the first takes the lock")
    check(not second.acquire_leader_lock(), "the second must not get a lock that is held")
    cluster = seen(first, "the leader", lambda cluster: cluster.leader_name == "first")
    check(first.update_leader(cluster, 100, {"slot": 90}), "the leader renews its lock")
    cluster = seen(second, "the leader's position", lambda cluster: cluster.status.last_lsn == 100)
    check(cluster.leader_name == "first" and cluster.status.slots.get("slot") == 90, "the leader's status", cluster)


def wishes(first, second):
    """Tests the keys that Patroni updates with compare-and-swap."""
    check(second.manual_failover("first", "second"), "a failover is asked for")
    cluster = seen(first, "the failover", lambda cluster: cluster.failover)
    check((cluster.failover.leader, cluster.failover.candidate) == ("first", "second"), "whom it names", cluster.failover)
    check(not first.manual_failover("", "", version="1"), "an old version must not be replaced")
    check(first.manual_failover("", "", version=cluster.failover.version), "the present version is")
    seen(second, "no failover", lambda cluster: not cluster.failover)

    state = first.write_sync_state("first", ["second"], 0)
    check(state and state.leader == "first", "synchronous members", state)
    check(not first.write_sync_state("first", [], 0, version="1"), "an old state must not be replaced")
    check(first.delete_sync_state(version=state.version), "the state is deleted at its version")

    history = [[1, 100, "no recovery target specified", "2030-01-01T00:00:00+00:00", "first"]]
    check(first.set_history_value(json.dumps(history)), "history")
    cluster = seen(second, "the history", lambda cluster: cluster.history)
    check([list(line) for line in cluster.history.lines] == history, "lines of the history", cluster.history)


def handover(first, second):
    """The leader steps down. The other member's watch must wake it before the timeout."""
    cluster = seen(first, "the leader", lambda cluster: cluster.leader_name == "first")
    second.event.clear()
    check(first.delete_leader(cluster.leader, 200), "the leader gives its lock back")
    started = time.monotonic()
    check(second.watch(None, WAIT_SECONDS) and time.monotonic() - started < WAIT_SECONDS / 2, "the second is woken")
    seen(second, "no leader", lambda cluster: cluster.is_unlocked())
    check(second.acquire_leader_lock(), "the second takes the lock")


def expiry(first, second):
    """The leader stops, as after a crash. Its lock and its own key must be deleted when its lease expires."""
    cluster = seen(second, "the new leader", lambda cluster: cluster.leader_name == "second")
    check(second.update_leader(cluster, 300), "the new leader renews its lock")
    renewed = time.monotonic()
    while not first.get_cluster().is_unlocked():
        check(first.touch_member({"state": "running"}), "a member renews its key")
        check(time.monotonic() - renewed < TTL_SECONDS + WAIT_SECONDS, "the lock of a dead leader stays")
        time.sleep(0.2)
    check(time.monotonic() - renewed > TTL_SECONDS - 1, "the lock ended early", time.monotonic() - renewed)
    check(first.acquire_leader_lock(), "the first takes the lock of the dead leader")
    cluster = seen(first, "the dead member's end", lambda cluster: [each.name for each in cluster.members] == ["first"])
    check(cluster.leader_name == "first", "the first leads again", cluster)


def main(address):
    first, second = member("first", address), member("second", address)
    bootstrap(first, second)
    leader_lock(first, second)
    wishes(first, second)
    handover(first, second)
    expiry(first, second)
    check(first.delete_cluster(), "the cluster's keys are deleted")
    seen(first, "no keys", lambda cluster: cluster.is_empty())
    print("ok")
    sys.stdout.flush()
    # Patroni's threads never exit on their own.
    os._exit(0)


main(sys.argv[1])
