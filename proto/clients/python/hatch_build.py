"""Generates the package liana.v1 from the .proto files of the repository."""

import shutil
import subprocess
import sys
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface


class GenerateStubs(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        root = Path(self.root)
        source, include = root / "src", root.parent.parent
        output = source / "liana" / "v1"
        if (root / "PKG-INFO").exists():
            return  # A source distribution already contains the generated code.
        files = sorted(include.glob("liana/v1/*.proto"))
        if not files:
            raise RuntimeError(f"{include}/liana/v1 has no .proto files; build from a complete clone of Liana")
        shutil.rmtree(output, ignore_errors=True)
        # The code for google/api is not generated, because googleapis-common-protos provides it.
        outputs = [f"--{kind}_out={source}" for kind in ("python", "pyi", "grpc_python")]
        subprocess.run([sys.executable, "-m", "grpc_tools.protoc", f"-I{include}", *outputs, *files], check=True)
        (output / "__init__.py").write_text('"""The generated messages and gRPC stubs of the API."""\n')
