"""A command for `--ssh` that asks a test before it passes on each call and each answer. The real ssh does the rest.

Usage: relay.py SOCKET HOST COMMAND. The relay sends the line `HOST before CALL` or `HOST after CALL` to the socket. It
goes on if the test sends a line break, and cuts the connection if the test closes the socket.
If COMMAND is several arguments, such as those of `docker run`, it runs without ssh.
"""

import json
import os
import select
import socket
import subprocess
import sys
import threading
from contextlib import suppress
from typing import BinaryIO

HEARTBEAT_INTERVAL = 0.5


class Relay:
    def __init__(self, address: str, host: str, *command: str) -> None:
        self.host, self.address, self.call = host, address, ""
        words = command if command[1:] else ("ssh", "-T", "-oBatchMode=yes", "-oConnectTimeout=10", host, *command)
        self.transport = subprocess.Popen(words, stdin=subprocess.PIPE, stdout=subprocess.PIPE)

    def ask(self, moment: str, waiting: BinaryIO) -> None:
        """Wait for the test. Meanwhile, the side that waits for the message gets heartbeats."""
        with socket.socket(socket.AF_UNIX) as test:
            test.connect(self.address)
            test.sendall(f"{self.host} {moment}\n".encode())
            while not select.select([test], [], [], HEARTBEAT_INTERVAL)[0]:
                waiting.write(b"\n")
                waiting.flush()
            if not test.recv(1):
                self.transport.kill()
                os._exit(255)

    def copy(self, source: BinaryIO, target: BinaryIO) -> None:
        with suppress(OSError), target:
            for line in source:
                message = json.loads(line) if line.startswith(b"{") else {}
                payload = source.read(message.get("bytes", 0))
                # The agent of a container sends calls too, which are part of the coordinator's call.
                is_coordinator = source is sys.stdin.buffer
                if is_coordinator and "call" in message:
                    call = message.get("step") or message["call"]
                    # A chunk has no answer, and is sent during another call.
                    self.call = self.call if call == "receive" else call
                    self.ask(f"before {call}", target)
                elif not is_coordinator and message.keys() & {"result", "error"}:
                    self.ask(f"after {self.call}", target)
                target.write(line + payload)
                target.flush()


if __name__ == "__main__":
    relay = Relay(*sys.argv[1:])
    threading.Thread(target=relay.copy, args=(sys.stdin.buffer, relay.transport.stdin), daemon=True).start()
    relay.copy(relay.transport.stdout, sys.stdout.buffer)
    os._exit(relay.transport.wait())
