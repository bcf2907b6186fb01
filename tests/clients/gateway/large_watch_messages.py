"""OpenStack's etcd3gw parses each HTTP chunk of a watch as one message. Argument: host:port."""

import queue
import sys
from collections.abc import Callable

from etcd3gw.client import Etcd3Client
from etcd3gw.types import Event
from etcd3gw.watch import Watcher

TIMEOUT_SECS = 15
LARGE = b"x" * 40_000
KEYS = [f"/w/{number:03}".encode() for number in range(200)]
LAST = b"/w/last"


def watch(client: Etcd3Client, change: Callable[[], object], start_revision: int | None = None) -> list[Event]:
    """Return the events up to the end of `change`. A further put proves that the watch is still alive."""
    received: queue.Queue[Event] = queue.Queue()
    watcher = Watcher(client, "/w/", received.put, range_end="/w0", prev_kv=True, start_revision=start_revision)
    events: list[Event] = []
    try:
        change()
        client.put(LAST, "end")
        while (event := received.get(timeout=TIMEOUT_SECS))["kv"].get("value") != b"end":
            events.append(event)
    except queue.Empty:
        raise AssertionError(f"the watch fell silent after {len(events)} events") from None
    finally:
        watcher.stop()
    return events


def put_keys(client: Etcd3Client) -> None:
    for key in KEYS:
        client.put(key, "v" * 200)


def one_large_value(client: Etcd3Client) -> None:
    events = watch(client, lambda: client.put("/w/large", LARGE))
    assert [event["kv"]["value"] for event in events] == [LARGE]


def catch_up(client: Etcd3Client) -> None:
    revision = int(client.status()["header"]["revision"])
    put_keys(client)
    events = watch(client, lambda: None, start_revision=revision + 1)
    assert [event["kv"]["key"] for event in events] == KEYS


def delete_with_prev_kv(client: Etcd3Client) -> None:
    put_keys(client)
    events = watch(client, lambda: client.delete_prefix("/w/"))
    assert [event["kv"]["key"] for event in events] == KEYS
    assert all(event["type"] == "DELETE" and event["prev_kv"]["value"] for event in events)


def main(address: str) -> None:
    host, port = address.split(":")
    failures: list[str] = []
    for case in (one_large_value, catch_up, delete_with_prev_kv):
        client = Etcd3Client(host=host, port=int(port), api_path="/v3/")
        client.delete_prefix("/w/")
        try:
            case(client)
        except AssertionError as error:
            failures.append(f"{case.__name__}: {error!r}")
    if failures:
        sys.exit("\n".join(failures))


if __name__ == "__main__":
    main(sys.argv[1])
