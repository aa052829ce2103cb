"""A client for WebSockets that can also send invalid frames."""

import json
import socket
import struct

from support.checking import expect_equal
from support.cluster import REQUEST_TIMEOUT

CONTINUATION, TEXT, CLOSE, PING, PONG = 0, 1, 8, 9, 10


def frame(kind, data, is_last=True, length=None):
    """The mask is 0, so the data stays as it is."""
    length = length or len(data)
    size = bytes([0x80 | length]) if length < 126 else struct.pack("!BQ", 0xFF, length)
    return bytes([kind | is_last << 7]) + size + bytes(4) + data


class WebSocket:
    def __init__(self, ctx, member, path, *headers):
        self.socket = socket.create_connection((member.host, member.client_port), REQUEST_TIMEOUT)
        self.input = self.socket.makefile("rb")
        ctx.cleanups.append(self.close)
        # The key and its proof are the example of RFC 6455.
        lines = [f"GET /v3/{path} HTTP/1.1", f"Host: {member.address}", "Connection: Upgrade", "Upgrade: websocket"]
        lines += ["Sec-WebSocket-Version: 13", "Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==", *headers, "", ""]
        self.socket.sendall("\r\n".join(lines).encode())
        head = b""
        while (line := self.input.readline()).strip():
            head += line
        self.status = int(head.split()[1])
        expect_equal(b"s3pPLMBiTxaQ9kYGzzhZRbK+xOo=" in head, self.status == 101, "whether the response has the proof")

    def close(self):
        self.input.close()
        self.socket.close()

    def send_frame(self, kind, data=b"", is_last=True, length=None):
        self.socket.sendall(frame(kind, data, is_last, length))

    def send_all(self, messages):
        self.socket.sendall(b"".join(frame(TEXT, json.dumps(message).encode()) for message in messages))

    def send(self, message):
        self.send_frame(TEXT, json.dumps(message).encode())

    def receive_frame(self):
        first, length = self.input.read(2)
        if length >= 126:
            length = int.from_bytes(self.input.read(2 if length == 126 else 8), "big")
        return first & 0xF, self.input.read(length)

    def receive(self):
        kind, data = self.receive_frame()
        expect_equal(kind, TEXT, "the kind of a frame")
        return json.loads(data)
