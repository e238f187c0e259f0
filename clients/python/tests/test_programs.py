"""Runs whole programs: the documentation's examples, and those that fork or exit."""

import graphlib
import importlib.util
import re
import subprocess
import sys
from pathlib import Path

import pytest

from lianadb.testing import Server

ROOT = Path(__file__).parent.parent


def run(*args: str | Path) -> str:
    result = subprocess.run([sys.executable, *args], capture_output=True, text=True, timeout=120)
    assert result.returncode == 0, result.stderr
    return result.stdout


def test_quick_start(liana_server: Server) -> None:
    assert run(ROOT / "../../examples/python/likes.py", liana_server.addr).splitlines() == [
        "likes of note 21: 1",
        "likes of note 22: 1",
        "likes of note 23: 1",
        "note 21: liked=True likes=1 views=1",
        "note 22: liked=True likes=1 views=0",
        "note 23: liked=True likes=1 views=0",
        "note 24: liked=False likes=0 views=0",
        "my likes: 23 22 21",
        "rejected: INVALID_FIELD edge.type",
    ]


def test_readme(liana_server: Server) -> None:
    blocks = re.findall(r"```python\n(.*?)```", (ROOT / "README.md").read_text(), re.DOTALL)
    output = run("-c", "\n".join([*blocks, "test_like(client)"]).replace("127.0.0.1:7400", liana_server.addr))
    for line in ("new like: True likes: 1", "[1, 0] [True, False]", "1 complete: True", "EDGE_ADDED 42 7"):
        assert line in output.splitlines()
    assert "QUOTA_EXCEEDED until" in output


@pytest.mark.parametrize("grpc_hooks", [False, True])
def test_forked_workers_take_new_writer_ids(
    liana_server: Server, monkeypatch: pytest.MonkeyPatch, grpc_hooks: bool
) -> None:
    monkeypatch.delenv("GRPC_ENABLE_FORK_SUPPORT", raising=False)
    if grpc_hooks:
        monkeypatch.setenv("GRPC_ENABLE_FORK_SUPPORT", "1")
    run(ROOT / "tests/forking_app.py", liana_server.addr)


def test_fork_without_grpc_support_is_an_error(liana_server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("GRPC_ENABLE_FORK_SUPPORT", "0")
    program = """
import os, signal, sys, lianadb
client = lianadb.Client(sys.argv[1])
client.incr_by(key="k")
if os.fork() == 0:
    signal.alarm(30)
    try:
        client.incr_by(key="k")
    except lianadb.LianaError as error:
        print(error, flush=True)
    os._exit(0)
os.wait()
"""
    assert "unset GRPC_ENABLE_FORK_SUPPORT" in run("-c", program, liana_server.addr)


def test_open_streams_do_not_prevent_exit(liana_server: Server) -> None:
    program = """
import asyncio, sys, lianadb
blocking = lianadb.Client(sys.argv[1]).watch()
next(blocking)
async def main():
    client = lianadb.AsyncClient(sys.argv[1])
    watch = client.watch()
    await anext(watch)
    waiting = asyncio.ensure_future(anext(watch))
    for _ in range(5):
        await asyncio.gather(*(client.get_counter(key="k") for _ in range(8)))
asyncio.run(main())
"""
    run("-c", program, liana_server.addr)


def test_paused_node_does_not_block_other_greenlets(liana_server: Server) -> None:
    with Server() as healthy:
        run(ROOT / "tests/gevent_app.py", liana_server.addr, str(liana_server.pid), healthy.addr)


def test_gevent_without_grpc_support_is_an_error() -> None:
    program = """
from gevent import monkey
monkey.patch_all()
import lianadb
try:
    lianadb.Client("127.0.0.1:1").incr_by(key="k")
except lianadb.LianaError as error:
    print(error)
"""
    assert "init_gevent()" in run("-c", program)


def test_googleapis_is_neither_needed_nor_in_conflict() -> None:
    program = """
import sys, lianadb, lianadb.v1.admin_pb2_grpc
assert not {"google.api.annotations_pb2", "google.rpc.status_pb2"} & set(sys.modules)
from google.api import annotations_pb2
from google.rpc import error_details_pb2 as details, status_pb2
status = status_pb2.Status(code=8, message="busy")
status.details.add().Pack(details.ErrorInfo(reason="OVERLOADED", domain="liana.dev", metadata={"a": "b"}))
status.details.add().Pack(details.RetryInfo(retry_delay={"seconds": 1, "nanos": 5000}))
error = lianadb._errors.from_status(status.SerializeToString())
print(error, error.code.name, error.metadata, error.retry_after)
"""
    assert run("-c", program) == "busy (OVERLOADED) RESOURCE_EXHAUSTED {'a': 'b'} 0:00:01.000005\n"


def test_modules_have_no_import_cycle() -> None:
    imports = {}
    for path in (ROOT / "src/lianadb").glob("*.py"):
        module = f"lianadb.{path.stem}".removesuffix(".__init__")
        # Indented imports count too, such as those under TYPE_CHECKING.
        names = re.findall(r"^\s*(?:from|import) ([\w.]+)", path.read_text(), re.MULTILINE)
        imports[module] = [importlib.util.resolve_name(name, "lianadb") for name in names]
    assert "lianadb._client" in imports["lianadb"]
    graphlib.TopologicalSorter(imports).prepare()
