"""Prints what a program sees of a server, without what differs between any two servers: times, ids and ports."""

import re
import signal
import sys
import threading
import time

import etcd

PORT, PEER_PORT = int(sys.argv[1]), int(sys.argv[2])
# How long a call may wait, in seconds. Only a broken server needs so long.
LIMIT = 30
# Ends the program if it hangs all the same, since some calls of the libraries have no limit.
signal.alarm(4 * LIMIT)


def shown(value):
    """A value in one line."""
    if isinstance(value, etcd.EtcdResult):
        text = f"{value.action} {fields(value)}"
    else:
        text = repr(value)
    text = re.sub(r"\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d(\.\d{1,9})?(Z|[+-]\d\d:\d\d)", "TIME", text)
    text = re.sub(r"\b([0-9a-f]{13,16}|[0-9a-f]{32})\b", "ID", text)
    return re.sub(rf"\b{PORT}\b", "PORT", re.sub(rf"\b{PEER_PORT}\b", "PEER", text))


def fields(result):
    """All that a caller can read from a result of python-etcd, but raft's index."""
    found = {name: getattr(result, name) for name in result._node_props if getattr(result, name) not in (None, False)}
    # The remaining seconds depend on when the server responds.
    if found.pop("ttl", 0) > 100:
        found["ttl"] = f"about {round(result.ttl, -2)}"
    if result._children:
        found["children"] = [fields(etcd.EtcdResult(None, child)) for child in result._children]
    if hasattr(result, "_prev_node"):
        found["previous"] = fields(result._prev_node)
    if hasattr(result, "etcd_index"):
        found["etcd_index"] = result.etcd_index
    return found


def tell(what, call, *args, **kwargs):
    """Prints what a call returns or raises. Gives back what it returned."""
    try:
        result = call(*args, **kwargs)
    except Exception as error:
        print(f"  {what}: {type(error).__name__} {shown(str(error))} {shown(getattr(error, 'payload', None))}")
        return None
    print(f"  {what}: {shown(result)}")
    return result


class Aside:
    """A call in another thread, for those that wait."""

    def __init__(self, call, *args, **kwargs):
        self._ended = []

        def run():
            try:
                self._ended.append((call(*args, **kwargs), None))
            except Exception as error:
                self._ended.append((None, error))

        self._thread = threading.Thread(target=run, daemon=True)
        self._thread.start()

    def result(self):
        self._thread.join(LIMIT)
        if not self._ended:
            sys.exit(f"a call did not end within {LIMIT} s")
        result, error = self._ended[0]
        if error:
            raise error
        return result


def when_waiting(client, count):
    """Returns when the server has so many watches. One without an index misses what changed before it began."""
    end = time.monotonic() + LIMIT
    while (watchers := client.store_stats["watchers"]) != count:
        if time.monotonic() > end:
            sys.exit(f"the server has {watchers} watches after {LIMIT} s, not {count}")
        time.sleep(0.005)
