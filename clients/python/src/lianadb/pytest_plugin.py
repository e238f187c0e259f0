"""Fixtures that pytest finds automatically once this package is installed."""

from collections.abc import Iterator

import pytest

from lianadb import Client
from lianadb.testing import Server


@pytest.fixture
def liana_schema() -> str | None:
    """The schema of `liana_server` as YAML text. Override this fixture to replace the default schema."""
    return None


@pytest.fixture
def liana_server(liana_schema: str | None) -> Iterator[Server]:
    """An empty server that runs until the test ends."""
    with Server(liana_schema) as server:
        yield server


@pytest.fixture
def liana_client(liana_server: Server) -> Iterator[Client]:
    """A blocking client of `liana_server`."""
    with Client(liana_server.addr) as client:
        yield client
