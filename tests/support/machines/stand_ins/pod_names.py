"""Stands in for the DNS of a cluster: resolves the names of pods from their `/etc/hosts`.

Usage: pod_names.py ADDRESS ROOT..., with the root directory of each node.
"""

import socket
import sys
import time
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

HEADER_LEN, TYPE_A = 12, b"\0\1"


@lru_cache(maxsize=1)
def read_addresses(_second: int) -> dict[str, str]:
    """Return the address of the newest pod of each name. Members without peers ask too often to read it each time."""
    found = []
    for path in (path for root in sys.argv[2:] for path in Path(root).glob("var/lib/kubelet/pods/*/etc-hosts")):
        with suppress(OSError):
            lines = (line.split() for line in path.read_text().splitlines() if ".svc." in line)
            found += [(path.stat().st_mtime, words[1], words[0]) for words in lines]
    return {name: address for _, name, address in sorted(found)}


def answer(query: bytes) -> bytes:
    labels, end = [], HEADER_LEN
    while length := query[end]:
        labels.append(query[end + 1 : end + 1 + length].decode())
        end += 1 + length
    question, address = query[HEADER_LEN : end + 5], read_addresses(int(time.monotonic())).get(".".join(labels))
    record = b""
    if address and question[-4:-2] == TYPE_A:
        # A pointer to the name in the question, the type, the class, one second to live, and four bytes.
        record = b"\xc0\x0c\0\1\0\1\0\0\0\1\0\4" + socket.inet_aton(address)
    flags = b"\x85\x80" if address else b"\x85\x83"
    return query[:2] + flags + bytes([0, 1, 0, bool(record), 0, 0, 0, 0]) + question + record


with socket.socket(type=socket.SOCK_DGRAM) as server:
    server.bind((sys.argv[1], 53))
    while True:
        request, client = server.recvfrom(512)
        server.sendto(answer(request), client)
