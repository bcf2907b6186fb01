"""etcd3-py picks its exception by the member `error` of a response, as etcd 3.4 sends it. Argument: host:port."""

import sys
from collections.abc import Callable

from etcd3 import Client
from etcd3.errors import ErrFutureRev, ErrLeaseNotFound


def expect(exception: type[Exception], call: Callable[[], object]) -> None:
    try:
        call()
    except exception:
        return
    raise AssertionError(f"{exception.__name__} was not raised")


def main(address: str) -> None:
    host, port = address.split(":")
    client = Client(host, int(port))
    client.put("key", "value")
    assert client.range("key").kvs[0].value == b"value"
    expect(ErrLeaseNotFound, lambda: client.put("key", "value", lease=12345))
    expect(ErrFutureRev, lambda: client.range("key", revision=1_000_000))


if __name__ == "__main__":
    main(sys.argv[1])
