"""A client of HTTP/2 and gRPC that decides when the member may send, and can leave a request unfinished."""

import socket
import struct

DATA, HEADERS, RST_STREAM, SETTINGS, WINDOW_UPDATE = 0, 1, 3, 4, 8
END_STREAM, ACK, END_HEADERS = 1, 1, 4
FRAME_BYTES = 16 << 10
STATUS_200 = b"\x88"  # from the static table of HPACK


def message(request):
    return struct.pack(">BI", 0, request.ByteSize()) + request.SerializeToString()


class Frames:
    """One connection. The streams begin without a window for their responses."""

    def __init__(self, port, source="127.0.0.1"):
        self.socket = socket.create_connection(("127.0.0.1", port), 60, (source, 0))
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.file = self.socket.makefile("rb")
        self.last = -1
        self.sent, self.granted, self.initial = {0: 0}, {0: 0}, 65535
        self.received, self.begun, self.ended = {}, set(), set()
        self.ok = set()
        self.socket.sendall(b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n")
        self.send(SETTINGS, 0, 0, struct.pack(">HI", 4, 0))
        self.grant(0, 1 << 30)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.file.close()
        self.socket.close()

    def send(self, kind, flags, stream, payload=b""):
        self.socket.sendall(struct.pack(">I", len(payload))[1:] + struct.pack(">BBI", kind, flags, stream) + payload)

    def grant(self, stream, count):
        self.send(WINDOW_UPDATE, 0, stream, struct.pack(">I", count))

    def call(self, method, request, only=None):
        """Sends a request to the service KV, or `only` its first bytes. Returns the stream."""
        head = {":method": "POST", ":path": f"/etcdserverpb.KV/{method}", "content-type": "application/grpc"}
        return self.open(head, message(request), only)

    def upload(self, method, path, body, only=None):
        """Like `call`, for another route."""
        head = {":method": method, ":path": path, "content-type": "application/x-www-form-urlencoded", "content-length": str(len(body))}
        return self.open(head, body, only)

    def open(self, head, body, only):
        stream = self.last = self.last + 2
        self.sent[stream], self.granted[stream], self.received[stream] = 0, 0, 0
        head = {":scheme": "http"} | head
        self.send(HEADERS, END_HEADERS, stream, "".join(f"\0{len(name):c}{name}{len(text):c}{text}" for name, text in head.items()).encode())
        self.write([stream], body[:only], END_STREAM if only is None else 0)
        return stream

    def write(self, streams, data, flags=0):
        """Sends the same data on each stream, in the order that the windows allow. `flags` are for the last frames."""
        rest = dict.fromkeys(streams, memoryview(data))
        while rest := {stream: unsent for stream, unsent in rest.items() if unsent and stream not in self.ended}:
            stream = next(filter(self.room, rest), None)
            if stream is None:
                self.read()
                continue
            room = self.room(stream)
            part, rest[stream] = rest[stream][:room], rest[stream][room:]
            self.send(DATA, 0 if rest[stream] else flags, stream, part)
            self.sent[0] += len(part)
            self.sent[stream] += len(part)

    def room(self, stream):
        return max(0, min(FRAME_BYTES, 65535 + self.granted[0] - self.sent[0], self.initial + self.granted[stream] - self.sent[stream]))

    def read(self):
        """Waits for one frame."""
        head = self.file.read(9)
        if len(head) < 9:
            raise ConnectionError("the member has closed the connection")
        kind, flags, stream = struct.unpack(">BBI", head[3:])
        payload = self.file.read(int.from_bytes(head[:3], "big"))
        if kind == SETTINGS and not flags & ACK:
            self.initial = dict(struct.iter_unpack(">HI", payload)).get(4, self.initial)
            self.send(SETTINGS, ACK, 0)
        elif kind == WINDOW_UPDATE:
            self.granted[stream] += int.from_bytes(payload, "big")
        elif kind == DATA:
            self.received[stream] += len(payload)
        elif kind == HEADERS:
            self.begun.add(stream)
            if payload.startswith(STATUS_200):
                self.ok.add(stream)
        if kind == RST_STREAM or (kind in (DATA, HEADERS) and flags & END_STREAM):
            self.ended.add(stream)

    def wait_for_head(self, stream):
        while stream not in self.begun | self.ended:
            self.read()

    def finish(self, stream):
        """Reads the rest of a response. Returns the size of its messages."""
        self.grant(stream, 1 << 29)
        while stream not in self.ended:
            self.read()
        return self.received[stream]
