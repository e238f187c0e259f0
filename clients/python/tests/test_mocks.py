"""Tests what unittest.mock and help() see of the clients."""

import asyncio
import inspect
import pydoc
from collections.abc import AsyncGenerator, Callable, Generator
from typing import Any, get_type_hints
from unittest import mock

import pytest

import lianadb


async def find_likes(client: lianadb.AsyncClient) -> tuple[bool, list[lianadb.Edge]]:
    """Stands for the code of an application."""
    session = client.session()
    liked = await session.has_edge("user:1", "like", "note:7")
    return liked, [edge async for edge in session.edges("user:1", "like")]


@pytest.mark.parametrize(
    "make_mock",
    [
        lambda: mock.create_autospec(lianadb.AsyncClient, instance=True),
        lambda: mock.create_autospec(lianadb.AsyncClient)("127.0.0.1:7400"),
        lambda: mock.AsyncMock(spec=lianadb.AsyncClient),
        lambda: mock.MagicMock(spec=lianadb.AsyncClient),
    ],
    ids=["autospec of an instance", "autospec of the class", "AsyncMock", "MagicMock"],
)
def test_mock_of_async_client_can_be_awaited(make_mock: Callable[[], Any]) -> None:
    client = make_mock()
    client.session.return_value = client
    client.has_edge.return_value = True
    client.edges.return_value.__aiter__.return_value = [mock.sentinel.edge]

    assert asyncio.run(find_likes(client)) == (True, [mock.sentinel.edge])
    client.has_edge.assert_awaited_once_with("user:1", "like", "note:7")


def test_patched_method_is_async_mock() -> None:
    with mock.patch.object(lianadb.AsyncClient, "add_edge") as add_edge:
        assert isinstance(add_edge, mock.AsyncMock)


def test_autospec_of_blocking_client_returns_at_once_and_checks_arguments() -> None:
    client = mock.create_autospec(lianadb.Client, instance=True)
    client.has_edge.return_value = True

    assert client.has_edge("user:1", "like", "note:7") is True
    with pytest.raises(TypeError, match="dst"):
        client.has_edge("user:1", "like")


@pytest.mark.parametrize(
    ("client", "iterator"),
    [(lianadb.Client, Generator[lianadb.Edge]), (lianadb.AsyncClient, AsyncGenerator[lianadb.Edge])],
)
def test_methods_show_their_results(client: Any, iterator: object) -> None:
    assert inspect.signature(client.add_edge).return_annotation is lianadb.WriteResult
    assert get_type_hints(client.edges)["return"] == iterator

    text = pydoc.render_doc(client)
    assert "Adds an edge." in text
    assert "Steps[" not in text
    assert "Items[" not in text
