"""Generates a client from the server's OpenAPI document with openapi-python-client, and calls the server with it."""

import importlib
import json
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from lianadb.testing import Server


@pytest.fixture
def liana_schema() -> str:
    return "{vertices: [{name: user}, {name: tag, ids: string}], edges: [{name: like, from: user, to: tag}]}"


def load(module: str) -> Any:
    return importlib.import_module(f"liana_http.{module}")


def test_generated_client(liana_server: Server, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    url = f"http://{liana_server.http_addr}"
    config = tmp_path / "config.json"
    config.write_text('{"post_hooks": []}')  # The hooks only format the code.
    command = [sys.executable, "-m", "openapi_python_client", "generate", "--fail-on-warning", "--meta=none"]
    options = [f"--url={url}/openapi.json", f"--config={config}", f"--output-path={tmp_path / 'liana_http'}"]
    subprocess.run([*command, *options], check=True)
    monkeypatch.syspath_prepend(tmp_path)

    models = load("models")
    tag = "a/b%20c:exists"
    edge = models.EdgeInput(
        src=models.VertexInput(type_="user", id=42), type_="like", dst=models.VertexInput(type_="tag", id=tag)
    )
    with pytest.raises(TypeError, match="edge"):
        models.AddEdgeRequest()

    with load("client").Client(url) as client:
        added = load("api.graph.graph_add_edge").sync(client=client, body=models.AddEdgeRequest(edge=edge))
        assert added.created

        list_edges = load("api.graph.graph_list_edges")
        page = list_edges.sync(
            "tag", tag, "like", direction=models.Direction.IN, client=client, consistency_token=added.token
        )
        assert [(e.src.id, e.dst.id) for e in page.edges] == [("42", tag)]

        stream = load("api.admin.admin_export_edges").sync(client=client, type_="like")
        lines = [models.ExportEdgesResponseLine.from_dict(json.loads(line)) for line in stream.payload]
        assert [e.dst.id for line in lines for e in line.result.edges] == [tag]

        assert load("api.graph.graph_delete_edge").sync("user", "42", "like", "tag", tag, client=client).changed

        error = list_edges.sync("user", "42", "nonsense", client=client)
        assert isinstance(error, models.Status)
        assert error.details[0].reason == "INVALID_FIELD"
