"""A proxy that makes a server seem far away. As `link.py HOST PORT ROUND_TRIP RATE`, it is a ProxyCommand for ssh."""

import asyncio
import math
import sys
import threading
from collections.abc import Generator
from contextlib import contextmanager, suppress
from urllib.parse import urlsplit

CHUNK = 256 << 10


class Link:
    """Delays each byte by half a round trip. A new connection takes two round trips more, as TCP and TLS 1.3 do.

    Args:
        host: The address of the server.
        port: Its port.
        round_trip: The seconds for which a request and its answer are on their way.
        rate: The limit of each connection, in bytes per second.
    """

    def __init__(self, host: str, port: int, round_trip: float, rate: float = math.inf) -> None:
        self._address, self._round_trip, self._rate = (host, port), round_trip, rate

    async def connect(self, near_reader: asyncio.StreamReader, near_writer: asyncio.StreamWriter) -> None:
        """Serve one connection."""
        await asyncio.sleep(2 * self._round_trip)
        far_reader, far_writer = await asyncio.open_connection(*self._address, limit=CHUNK)
        try:
            with suppress(OSError):
                await asyncio.gather(self._carry(near_reader, far_writer), self._carry(far_reader, near_writer))
        finally:
            near_writer.close()
            far_writer.close()

    async def _carry(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Pass on one direction. The queue has the chunks that are on their way, each with its time of arrival."""
        now, on_way = asyncio.get_running_loop().time, asyncio.Queue[tuple[float, bytes]](256)

        async def send() -> None:
            sent = 0.0
            with suppress(OSError):
                while chunk := await reader.read(CHUNK):
                    sent = max(sent, now()) + len(chunk) / self._rate
                    await on_way.put((sent + self._round_trip / 2, chunk))
            on_way.shutdown()

        sender = asyncio.create_task(send())
        try:
            while True:
                arrival, chunk = await on_way.get()
                await asyncio.sleep(arrival - now())
                writer.write(chunk)
                await writer.drain()
        except asyncio.QueueShutDown:
            writer.write_eof()
        finally:
            sender.cancel()


@contextmanager
def far_away(url: str, round_trip: float, rate: float = math.inf) -> Generator[str]:
    """Yield the URL at which a server on this machine is reached through a `Link`."""
    parts, loop = urlsplit(url), asyncio.new_event_loop()
    link = Link("127.0.0.1", parts.port or 80, round_trip, rate)
    server = loop.run_until_complete(asyncio.start_server(link.connect, "127.0.0.1", 0, limit=CHUNK, backlog=1024))
    thread = threading.Thread(target=loop.run_forever, daemon=True)
    thread.start()
    try:
        yield f"{parts.scheme}://127.0.0.1:{server.sockets[0].getsockname()[1]}"
    finally:
        loop.call_soon_threadsafe(server.close)
        loop.call_soon_threadsafe(loop.stop)
        thread.join()
        # The runner ends the connections that are still open, and closes the loop.
        with asyncio.Runner(loop_factory=lambda: loop) as runner:
            runner.get_loop()


async def carry_stdio(link: Link) -> None:
    """Serve one connection on stdin and stdout."""
    loop, reader = asyncio.get_running_loop(), asyncio.StreamReader(limit=CHUNK)
    await loop.connect_read_pipe(lambda: asyncio.StreamReaderProtocol(reader), sys.stdin)
    transport, protocol = await loop.connect_write_pipe(
        lambda: asyncio.StreamReaderProtocol(asyncio.StreamReader()), sys.stdout
    )
    await link.connect(reader, asyncio.StreamWriter(transport, protocol, None, loop))


if __name__ == "__main__":
    asyncio.run(carry_stdio(Link(sys.argv[1], int(sys.argv[2]), *map(float, sys.argv[3:]))))
