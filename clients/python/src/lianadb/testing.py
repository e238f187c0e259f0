"""Runs a throwaway server for tests."""

import contextlib
import json
import os
import re
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

_START_SECONDS = 60  # This is generous, so that an overloaded machine does not fail tests.
_READY = re.compile(r"^liana ready grpc=(\S+) http=(\S+) resp=(\S+) ", re.MULTILINE)


class Server:
    """An empty `lianad` on free loopback ports. The constructor returns when the server is ready.

    Args:
        schema: YAML text that replaces the default schema.
        lianad: The program to run. The default is $LIANAD, or else `lianad` in the PATH.

    Attributes:
        addr, http_addr, resp_addr: The host:port addresses for gRPC, JSON and the Redis protocol.
        pid: The process ID, for tests that pause or kill the server.
    """

    def __init__(self, schema: str | None = None, *, lianad: str | os.PathLike[str] | None = None) -> None:
        name = os.fspath(lianad or os.environ.get("LIANAD") or "lianad")
        program = shutil.which(name)
        if program is None:
            raise FileNotFoundError(f"cannot find {name}; run `make build` and set LIANAD to the path of bin/lianad")
        with contextlib.ExitStack() as cleanup:
            directory = Path(tempfile.mkdtemp(prefix="liana-"))
            cleanup.callback(shutil.rmtree, directory)
            config: dict[str, object] = {f"{api}_addr": "127.0.0.1:0" for api in ("grpc", "http", "resp", "peer")}
            # With two shards, inverse edges are delivered asynchronously, as in a large cluster. Temporary
            # file systems are often smaller than the default disk reserve.
            config.update(data_dir="data", shards=2, disk={"reserve_bytes": 0}, log_level="error")
            if schema is not None:
                (directory / "schema.yaml").write_text(schema, encoding="utf-8")
                config["schema"] = "schema.yaml"
            (directory / "config.yaml").write_text(json.dumps(config))
            log = directory / "output.log"
            with log.open("wb") as output:
                command = [os.path.abspath(program), "start", "--config", "config.yaml"]
                process = subprocess.Popen(
                    command, cwd=directory, stdin=subprocess.DEVNULL, stdout=output, stderr=output
                )
            cleanup.callback(process.wait)
            cleanup.callback(process.kill)  # The data is discarded, so a graceful shutdown has no use.
            deadline = time.monotonic() + _START_SECONDS
            while not (ready := _READY.search(log.read_text(errors="replace"))):
                if process.poll() is not None or time.monotonic() > deadline:
                    raise RuntimeError(f"lianad did not become ready:\n{log.read_text(errors='replace')}")
                time.sleep(0.01)
            self.addr: str = ready[1]
            self.http_addr: str = ready[2]
            self.resp_addr: str = ready[3]
            self.pid = process.pid
            self._cleanup = cleanup.pop_all()

    def close(self) -> None:
        """Stops the server and removes its data."""
        self._cleanup.close()

    def __enter__(self) -> Server:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()
