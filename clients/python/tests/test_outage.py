"""Runs a web server with a fixed pool of threads and the client's defaults against a paused lianad."""

import os
import signal
import socket
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from http.server import BaseHTTPRequestHandler, HTTPServer
from typing import Any

import pytest

import lianadb
from lianadb.testing import Server

THREADS = 32


class Site(HTTPServer):
    request_queue_size = 1024

    def __init__(self, client: lianadb.Client) -> None:
        super().__init__(("127.0.0.1", 0), Handler)
        self.client = client
        self.pool = ThreadPoolExecutor(THREADS)
        self.errors = set[str]()

    def process_request(self, request: Any, client_address: Any) -> None:
        self.pool.submit(super().process_request, request, client_address)

    def send(self, path: str) -> socket.socket:
        connection = socket.create_connection(("127.0.0.1", self.server_port), timeout=20)  # Calls may wait for 30 s.
        connection.sendall(f"GET {path} HTTP/1.0\r\n\r\n".encode())
        return connection


class Handler(BaseHTTPRequestHandler):
    server: Site

    def do_GET(self) -> None:
        status = 200
        try:
            if self.path != "/about":
                self.server.client.add_edge(("user", self.path[1:]), "like", "note:1")
        except lianadb.LianaError as error:
            status = {lianadb.UnavailableError: 503, lianadb.OutcomeUnknownError: 504}.get(type(error), 500)
            self.server.errors.add(str(error))
        self.send_response_only(status)
        self.end_headers()


def status_of(connection: socket.socket) -> int:
    with connection, connection.makefile("rb") as response:
        return int(response.readline().split()[1])


@pytest.fixture
def site(liana_client: lianadb.Client) -> Iterator[Site]:
    with Site(liana_client) as server:
        threading.Thread(target=server.serve_forever, args=[0.05], daemon=True).start()
        yield server
        server.shutdown()


@pytest.mark.parametrize("per_second", [50, 300])
def test_other_pages_are_served_during_an_outage(liana_server: Server, site: Site, per_second: int) -> None:
    assert status_of(site.send("/1000")) == 200
    users = 3 * per_second // 2
    likes, pages = [], []

    os.kill(liana_server.pid, signal.SIGSTOP)
    try:
        for user in range(users):
            likes.append(site.send(f"/{user}"))
            if (user + 1) % (users // 5) == 0:
                pages.append(site.send("/about"))
            time.sleep(1 / per_second)
        assert [status_of(page) for page in pages] == [200] * 5
    finally:
        os.kill(liana_server.pid, signal.SIGCONT)

    statuses = [status_of(like) for like in likes]
    assert any("the limit of 16 waiting calls" in error for error in site.errors)
    assert 200 in statuses

    sources = [("user", user) for user in range(users)]
    exists = site.client.linearizable().has_edges(sources, "like", ["note:1"] * users).exists
    assert set(zip(statuses, exists, strict=True)) <= {(200, True), (503, False)}
