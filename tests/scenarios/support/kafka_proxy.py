"""A proxy in front of a test's broker. It alters replies, so that the broker seems older, or fails in ways that are hard to cause."""

import contextlib
import socket
import struct
import threading

PRODUCE, METADATA, FIND_COORDINATOR, API_VERSIONS, DESCRIBE_CONFIGS = 0, 3, 10, 18, 32
OUT_OF_ORDER_SEQUENCE_NUMBER = 45


def frames(connection):
    with contextlib.suppress(OSError), connection.makefile("rb") as stream:
        while len(head := stream.read(4)) == 4:
            length = int.from_bytes(head, "big")
            if len(frame := stream.read(length)) == length:
                yield bytearray(frame)


def send(connection, frame):
    with contextlib.suppress(OSError):
        connection.sendall(struct.pack(">i", len(frame)) + frame)


def shut_down(*connections):
    for connection in connections:
        with contextlib.suppress(OSError):
            connection.shutdown(socket.SHUT_RDWR)


class KafkaProxy:
    def __init__(self, servers, kafka):
        self.broker_port = int(kafka.address.split(":")[1])
        self.listener = servers.enter_context(socket.create_server(("127.0.0.1", 0)))
        self.port = self.listener.getsockname()[1]
        self.address = f"127.0.0.1:{self.port}"
        self.clients = set()
        # Replies of these versions have a fixed layout, and those to a fetch (1) name no broker.
        self.newest_versions = {PRODUCE: 7, 1: 15, DESCRIBE_CONFIGS: 1}
        self.loses_appends = False
        self.lost_appends = 0
        self.loses_settings = False
        self.lists_no_brokers = False
        self.loses_acknowledgements = False
        # Error code and offset of the next replies to appends.
        self.append_replies = []
        self.renamed_settings = {}
        servers.callback(shut_down, self.listener)
        threading.Thread(target=self.accept, daemon=True).start()

    def show_topic_ids(self, shown):
        self.newest_versions[METADATA] = 99 if shown else 9
        self.disconnect()

    def fail_next_producer(self):
        self.append_replies.append((OUT_OF_ORDER_SEQUENCE_NUMBER, -1))

    def disconnect(self):
        shut_down(*self.clients.copy())

    def accept(self):
        with contextlib.suppress(OSError):
            while True:
                threading.Thread(target=self.forward_requests, args=[self.listener.accept()[0]], daemon=True).start()

    def forward_requests(self, client):
        with contextlib.suppress(OSError), client, socket.create_connection(("127.0.0.1", self.broker_port)) as broker:
            self.clients.add(client)
            kinds = {}
            threading.Thread(target=self.forward_replies, args=[broker, client, kinds], daemon=True).start()
            for request in frames(client):
                kind, _, correlation = struct.unpack_from(">hhi", request)
                kinds[correlation] = kind
                if kind == PRODUCE and self.loses_appends:
                    self.lost_appends += 1
                elif not (kind == DESCRIBE_CONFIGS and self.loses_settings):
                    send(broker, request)
            shut_down(broker)
        self.clients.discard(client)

    def forward_replies(self, broker, client, kinds):
        for reply in frames(broker):
            kind = kinds.pop(struct.unpack_from(">i", reply)[0])
            if not (kind == PRODUCE and self.loses_acknowledgements):
                send(client, self.alter(kind, reply))
        shut_down(client)

    def alter(self, kind, reply):
        if kind == METADATA and self.lists_no_brokers:
            # Correlation id, tags, throttle time, count + 1, then id, host, port, rack and tags of the only broker.
            return reply[:9] + b"\x01" + reply[14 + reply[14] + 6 :]
        if kind in (METADATA, FIND_COORDINATOR):
            return reply.replace(*(b"127.0.0.1" + struct.pack(">i", port) for port in (self.broker_port, self.port)))
        if kind == API_VERSIONS:
            # Version 3: correlation id, error code, count + 1, then key, oldest, newest and tags of each request.
            for at in range(7, 7 * reply[6], 7):
                key, _, newest = struct.unpack_from(">hhh", reply, at)
                struct.pack_into(">h", reply, at + 4, min(newest, self.newest_versions.get(key, newest)))
        if kind == PRODUCE:
            # Correlation id, one topic with its name, one partition with its number.
            with contextlib.suppress(IndexError):
                struct.pack_into(">hq", reply, 18 + struct.unpack_from(">h", reply, 8)[0], *self.append_replies.pop())
        if kind == DESCRIBE_CONFIGS:
            for names in self.renamed_settings.items():
                reply = reply.replace(*(struct.pack(">h", len(name)) + name.encode() for name in names))
        return reply
