"""Proxies between members that cut or delay their connections."""

import asyncio
import contextlib
import math
import socket
import threading
import time

from support.cluster import free_port


class Relay:
    """A TCP proxy for a peer port. It closes the first connection on which the member has received `cut_after` bytes.

    Each read is passed on after `delay` seconds.
    """

    def __init__(self, ctx, cut_after=math.inf, delay=0):
        self.delay = delay
        self.cut_after, self.cut = cut_after, False
        self.passed = []  # number of bytes to the member, for each connection
        self.lock = threading.Lock()
        self.listener = socket.create_server(("127.0.0.1", free_port()))
        ctx.cleanups.append(self.listener.close)

    @property
    def address(self):
        return f"127.0.0.1:{self.listener.getsockname()[1]}"

    def serve(self, to):
        host, port = to.split(":")
        threading.Thread(target=self.accept, args=((host, int(port)),), daemon=True).start()

    def accept(self, to):
        with contextlib.suppress(OSError):
            while True:
                client, _ = self.listener.accept()
                try:
                    server = socket.create_connection(to)
                except OSError:
                    client.close()
                    continue
                with self.lock:
                    self.passed.append(0)
                    number = len(self.passed) - 1
                for source, sink, counts in ((client, server, number), (server, client, None)):
                    threading.Thread(target=self.pump, args=(source, sink, counts), daemon=True).start()

    def pump(self, source, sink, number):
        with contextlib.suppress(OSError), source, sink:
            while data := source.recv(1 << 16):
                time.sleep(self.delay)
                sink.sendall(data)
                if number is None:
                    continue
                with self.lock:
                    self.passed[number] += len(data)
                    if not self.cut and self.passed[number] >= self.cut_after:
                        self.cut = True
                        break
            for end in (source, sink):
                end.shutdown(socket.SHUT_RDWR)


class SlowLinks:
    """Proxies that delay each direction by half of a round trip. Unlike `Relay`, they keep the throughput."""

    def __init__(self, round_trip):
        self.delay, self.loop = round_trip / 2, asyncio.new_event_loop()
        # The loop refers only weakly to its tasks.
        self.tasks = set()
        threading.Thread(target=self.loop.run_forever, daemon=True).start()

    def add(self, target):
        """Returns a port that leads to the port `target`."""
        port = free_port()
        server = asyncio.start_server(lambda reader, writer: self.connect(reader, writer, target), "127.0.0.1", port)
        asyncio.run_coroutine_threadsafe(server, self.loop).result()
        return port

    async def connect(self, reader, writer, target):
        self.tasks.add(asyncio.current_task())
        asyncio.current_task().add_done_callback(self.tasks.discard)
        try:
            from_target, to_target = await asyncio.open_connection("127.0.0.1", target)
        except OSError:
            writer.close()
            return
        await asyncio.gather(self.carry(reader, to_target), self.carry(from_target, writer))

    async def carry(self, reader, writer):
        def deliver(data):
            if not writer.is_closing():
                writer.write(data)

        with contextlib.suppress(OSError):
            while data := await reader.read(1 << 16):
                self.loop.call_later(self.delay, deliver, data)
        self.loop.call_later(self.delay, writer.close)
