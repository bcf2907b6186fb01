"""What a program sees that uses python-etcd. Arguments: the client port and the peer port of a server.

The test runs this on both servers, which are at the same index, and compares the output.
"""

import socket

import etcd

from seen import LIMIT, PORT, Aside, shown, tell, when_waiting


def client(**given):
    return etcd.Client(**{"host": "127.0.0.1", "port": PORT, "read_timeout": LIMIT, **given})


def expired(c, key, **given):
    """Waits until a key expires."""
    event = c.watch(key, **given)
    # The server's index when the wait began. On a slow machine the key has already expired by then.
    del event.etcd_index
    return event


def keys_and_values(c):
    tell("write", c.write, "/nodes/n1", 1)
    tell("write again", c.write, "/nodes/n1", 2)
    tell("set without a slash", c.set, "nodes/n2", "two")
    tell("read", c.read, "/nodes/n1")
    tell("get", c.get, "/nodes/n2")
    tell("contains", c.__contains__, "/nodes/n2")
    tell("does not contain", c.__contains__, "/nodes/n3")
    tell("read with quorum", c.read, "/nodes/n1", quorum=True)
    tell("pop", c.pop, "/nodes/n1")
    tell("delete", c.delete, "/nodes/n2")
    tell("delete nothing", c.delete, "/nodes/n2")
    for key in ["/a b", "/100%", "/ключ/値", "/a+b", "/q?x=1#y", "/semi;colon", "/a//b/", "/dots/../c", "/e\u0301"]:
        tell(f"write {key}", c.write, key, key)
        tell(f"read {key}", c.read, key)
    for value in ["", " ", "a=b&c=d", "50% + 1;", "a\nb\r\n\tc", "żółw 亀 🐢", "\x00\x7f", '<a href="x">&\u2028</a>']:
        tell(f"write {value!r}", c.write, "/value", value)
        tell("read it", c.read, "/value")
    big = "0123456789" * 20_000
    c.write("/value", big)
    tell("200 kB come back", lambda: c.read("/value").value == big)


def conditions(c):
    tell("create", c.write, "/cas", "one", prevExist=False)
    tell("create again", c.write, "/cas", "two", prevExist=False)
    tell("update nothing", c.write, "/cas-none", "two", prevExist=True)
    tell("test and set", c.test_and_set, "/cas", "two", "one")
    tell("test and set, wrong value", c.test_and_set, "/cas", "three", "one")
    tell("test and set nothing", c.test_and_set, "/cas-none", "three", "one")
    tell("test and set with a ttl", c.test_and_set, "/cas", "three", "two", ttl=500)
    index = c.read("/cas").modifiedIndex
    tell("by index", c.write, "/cas", "four", prevIndex=index)
    tell("by an old index", c.write, "/cas", "five", prevIndex=index)
    tell("by value and index", c.write, "/cas", "five", prevValue="x", prevIndex=index)
    node = c.read("/cas")
    node.value = "six"
    tell("update", c.update, node)
    tell("update from an old result", c.update, node)
    tell("delete, wrong value", c.delete, "/cas", prevValue="one")
    tell("delete, wrong index", c.delete, "/cas", prevIndex=1)
    tell("delete by value", c.delete, "/cas", prevValue="six")
    tell("an index that is no number", c.write, "/cas", "x", prevIndex="first")
    tell("a condition that is neither true nor false", c.write, "/cas", "x", prevExist="maybe")
    tell("a ttl that is no number", c.write, "/cas", "x", ttl="soon")


def directories(c):
    tell("make", c.write, "/dir", None, dir=True)
    tell("make again", c.write, "/dir", None, dir=True)
    tell("make with a ttl", c.write, "/passing", None, dir=True, ttl=500)
    for name in ["b", "a", "sub/d", "sub/c", "sub/deep/e", "_hidden"]:
        c.write(f"/dir/{name}", name)
    c.write("/dir/empty", None, dir=True)
    tell("list", c.read, "/dir", sorted=True)
    tree = tell("tree", c.read, "/dir", recursive=True, sorted=True)
    tell("leaves", lambda: [leaf.key for leaf in tree.leaves])
    tell("subtree", lambda: [node.key for node in tree.get_subtree()])
    # etcd responds in a random order, unless it is told to sort.
    tell("leaves, not sorted", lambda: sorted(leaf.key for leaf in c.read("/dir", recursive=True).leaves))
    tell("hidden", c.read, "/dir/_hidden")
    for job in range(3):
        tell("append", c.write, "/queue", f"job {job}", append=True)
    tell("queue in order", c.read, "/queue", recursive=True, sorted=True)
    tell("append to a key", c.write, "/dir/b", "x", append=True)
    tell("key below a key", c.write, "/dir/b/x", "x")
    tell("read below a key", c.read, "/dir/b/x")
    tell("set a directory", c.write, "/dir", "x")
    tell("make one of a key", c.write, "/dir/a", None, dir=True)
    tell("compare a directory", c.write, "/dir", "x", prevValue="y")
    tell("update a directory", c.update, c.read("/passing"))
    tell("delete a directory as a key", c.delete, "/dir")
    tell("delete a full one", c.delete, "/dir", dir=True)
    tell("delete an empty one", c.delete, "/dir/empty", dir=True)
    tell("delete all", c.delete, "/dir", recursive=True)
    tell("write the root", c.write, "/", "x")
    tell("delete the root", c.delete, "/", recursive=True)
    tell("the root", c.read, "/", sorted=True)


def expiry(c):
    tell("with a ttl", c.write, "/ttl", "x", ttl=500)
    tell("read", c.read, "/ttl")
    tell("refresh", c.refresh, "/ttl", 900)
    tell("refresh nothing", c.refresh, "/ttl-none", 900)
    tell("no ttl any more", c.write, "/ttl", "y", ttl="", prevExist=True)
    written = c.write("/short/key", "x", ttl=1)
    tell("expires", expired, c, "/short/key", index=written.modifiedIndex + 1)
    tell("has expired", c.read, "/short/key")
    c.write("/short/dir/key", "x")
    written = c.write("/short/dir", None, dir=True, ttl=1, prevExist=True)
    tell("a directory expires", expired, c, "/short", index=written.modifiedIndex + 1, recursive=True)
    tell("its key has expired", c.read, "/short/dir/key")


def watches(c):
    other = client()
    waiting = Aside(c.watch, "/w/a")
    when_waiting(other, 1)
    other.write("/w/b", "not this one")
    other.write("/w/a", "this one")
    tell("watch", waiting.result)
    waiting = Aside(c.watch, "/w", recursive=True)
    when_waiting(other, 1)
    other.write("/w/_hidden", "not seen")
    other.refresh("/w/a", 500)
    other.write("/w/deep/key", "seen")
    tell("watch a directory", waiting.result)
    waiting = Aside(c.watch, "/w/deep/key")
    when_waiting(other, 1)
    other.delete("/w", recursive=True)
    tell("its directory is deleted", waiting.result)

    first = other.write("/w/a", 0)
    stream = c.eternal_watch("/w", index=first.modifiedIndex, recursive=True)
    other.write("/w/a", 1)
    other.test_and_set("/w/a", 2, 1)
    other.write("/w/b", "x", prevExist=False)
    other.write("/w/b", "y", prevExist=True)
    other.write("/w/queue", "z", append=True)
    other.delete("/w/b", prevValue="y")
    other.delete("/w/a")
    for _ in range(8):
        tell("what has happened", next, stream)
    coming = Aside(next, stream)
    when_waiting(other, 1)
    other.write("/w/a", 3)
    tell("what happens", coming.result)

    # Two seconds, so that a busy machine has sent the head of the response by then.
    idle = Aside(c.watch, "/w/nothing", timeout=2)
    early = Aside(c.watch, "/w", index=first.modifiedIndex + 100_000, timeout=2)
    tell("nothing happens", idle.result)
    tell("the index is not reached", early.result)
    when_waiting(other, 0)


def lost_history(c):
    """A program was away for more than the 1000 events that the server keeps."""
    first = c.write("/many/key", "first")
    for number in range(1_005):
        c.write("/many/key", number)
    tell("too late", c.watch, "/many", index=first.modifiedIndex, recursive=True)
    now = tell("read again", c.read, "/many", recursive=True)
    c.write("/many/key", "next")
    tell("watch from there", c.watch, "/many", index=now.etcd_index + 1, recursive=True)


def locks(c):
    first, second = etcd.Lock(c, "job"), etcd.Lock(client(), "job")
    tell("acquire", first.acquire, lock_ttl=500)
    tell("key", lambda: first.lock_key)
    tell("acquire again", first.acquire, lock_ttl=500)
    tell("the second does not wait", second.acquire, blocking=False, lock_ttl=500)
    waiting = Aside(second.acquire, lock_ttl=500)
    when_waiting(c, 1)
    tell("the queue", c.read, "/_locks/job", recursive=True, sorted=True)
    tell("release", first.release)
    tell("the second acquires", waiting.result)
    tell("acquired", lambda: [first.is_acquired, second.is_acquired])
    found = etcd.Lock(c, "job")
    found.uuid = second.uuid
    tell("found by its id", lambda: found.lock_key == second.lock_key)
    tell("release", second.release)
    tell("release again", second.release)
    lost = etcd.Lock(c, "job")
    lost.acquire(lock_ttl=500)
    c.write(lost.lock_key, lost.uuid, ttl=1)
    with etcd.Lock(client(), "job") as lock:
        tell("acquired after the other has expired", lambda: [lock.is_acquired, lost.is_acquired])
    tell("nothing is left", c.read, "/_locks/job", recursive=True)


def election(c):
    """One of three leads, as long as it renews its key."""
    for name in ["anna", "ben", "carla"]:
        tell(f"{name} stands", c.write, "/leader", name, prevExist=False, ttl=500)
    tell("anna stays", c.write, "/leader", "anna", prevValue="anna", ttl=500)
    tell("ben cannot stay", c.write, "/leader", "ben", prevValue="ben", ttl=500)
    last = tell("anna renews for the last time", c.write, "/leader", "anna", prevValue="anna", ttl=1)
    tell("ben hears of the end", expired, c, "/leader", index=last.modifiedIndex + 1)
    tell("ben leads", c.write, "/leader", "ben", prevExist=False, ttl=500)
    tell("anna is late", c.write, "/leader", "anna", prevValue="anna", ttl=500)
    waiting = Aside(c.watch, "/leader")
    when_waiting(c, 1)
    tell("ben steps down", client().delete, "/leader", prevValue="ben")
    tell("carla hears of it", waiting.result)


def cluster(c):
    tell("machines", lambda: c.machines)
    tell("members", lambda: list(c.members.values()))
    tell("leader", lambda: c.leader)
    tell("statistics of the leader", lambda: c.leader_stats)
    stats = c.stats
    stats["leaderInfo"]["uptime"] = type(stats["leaderInfo"]["uptime"])
    tell("statistics", lambda: stats)
    before = c.store_stats
    c.write("/counted", 1)
    c.write("/counted", 2, prevExist=True)
    c.test_and_set("/counted", 3, 2)
    tell("compare", c.test_and_set, "/counted", 3, 2)
    tell("create", c.write, "/counted", 1, prevExist=False)
    c.read("/counted")
    c.delete("/counted", prevValue=3)
    after = c.store_stats
    # etcd counts its own searches for users among the reads that fail.
    tell("counted", lambda: {name: after[name] - before[name] for name in sorted(after) if name != "getsFail"})
    tell("versions", lambda: [type(c.version), type(c.cluster_version)])


def connections(_):
    # This port refuses connections, and no other process can take it.
    closed = socket.socket()
    closed.bind(("127.0.0.1", 0))
    dead = closed.getsockname()
    c = client(host=(dead, ("127.0.0.1", PORT)), allow_reconnect=True)
    tell("the second server responds", lambda: c.base_uri)
    tell("read", c.read, "/counted")
    c = client(allow_reconnect=True)
    # As if it had talked to a member that has gone since.
    c._base_uri, c._machines_cache = "http://%s:%d" % dead, c.machines
    tell("read after the first server has gone", c.read, "/passing")
    tell("now with", lambda: c.base_uri)
    tell("with a password", client(username="root", password="secret").write, "/password", "x")
    c = client(expected_cluster_id="another")
    tell("not the expected cluster", c.read, "/passing")
    tell("the same again", c.read, "/passing")
    tell("another version of the API", client(version_prefix="/v1").read, "/passing")


for part in [
    keys_and_values,
    conditions,
    directories,
    expiry,
    watches,
    lost_history,
    locks,
    election,
    cluster,
    connections,
]:
    print(part.__name__)
    part(client())
