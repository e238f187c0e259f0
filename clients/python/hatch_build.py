"""Generates the package lianadb.v1 from the .proto files of the repository.

The modules that protoc writes refuse to load with a protobuf or grpcio that is older than protoc, and an old
grpcio-tools has no wheels for a new Python. So protoc writes only descriptors and type hints, and this hook wraps
the descriptors in modules. They use the interface of protobuf that all generated code has used since version 3.20.
"""

import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Any

from google.protobuf.descriptor_pb2 import FileDescriptorProto, FileDescriptorSet
from hatchling.builders.hooks.plugin.interface import BuildHookInterface

MESSAGES = """\
# Generated from {source}. Do not edit.
from google.protobuf import descriptor_pool as _descriptor_pool
from google.protobuf.internal import builder as _builder
{imports}
DESCRIPTOR = _descriptor_pool.Default().AddSerializedFile({descriptor!r})
_builder.BuildMessageAndEnumDescriptors(DESCRIPTOR, globals())
_builder.BuildTopDescriptorsAndMessages(DESCRIPTOR, __name__, globals())
"""

STUBS = """\
# Generated from {source}. Do not edit.
from google.protobuf.message_factory import GetMessageClass

from {module} import DESCRIPTOR
"""

STUB = """

class {service}Stub:
    def __init__(self, channel):
        methods = DESCRIPTOR.services_by_name["{service}"].methods_by_name
"""

STUB_METHOD = """\
        self.{method} = channel.{kind}(
            "/liana.v1.{service}/{method}",
            request_serializer=GetMessageClass(methods["{method}"].input_type).SerializeToString,
            response_deserializer=GetMessageClass(methods["{method}"].output_type).FromString,
        )
"""


def module_of(path: str) -> str:
    """Returns the module of a .proto file. An unrelated project on PyPI owns the import name "liana"."""
    return path.removesuffix(".proto").replace("liana/", "lianadb/").replace("/", ".") + "_pb2"


def remove_http_annotations(file: FileDescriptorProto, hints: Path) -> None:
    """Avoids a dependency on googleapis-common-protos, whose installation can upgrade an application's protobuf.

    A private copy of its files would clash with that package in the descriptor pool.
    """
    file.dependency[:] = [path for path in file.dependency if not path.startswith("google/api/")]
    for service in file.service:
        for method in service.method:
            method.ClearField("options")
    lines = hints.read_text().splitlines(keepends=True)
    hints.write_text("".join(line for line in lines if not line.startswith("from google.api ")))


def messages_module(file: FileDescriptorProto) -> str:
    imports = "".join(f"import {module_of(path)} as _dependency{i}\n" for i, path in enumerate(file.dependency))
    return MESSAGES.format(source=file.name, imports=imports, descriptor=file.SerializeToString())


def stubs_module(file: FileDescriptorProto) -> str:
    text = STUBS.format(source=file.name, module=module_of(file.name))
    for service in file.service:
        text += STUB.format(service=service.name)
        for method in service.method:
            request = "stream" if method.client_streaming else "unary"
            response = "stream" if method.server_streaming else "unary"
            text += STUB_METHOD.format(service=service.name, method=method.name, kind=f"{request}_{response}")
    return text


class GenerateStubs(BuildHookInterface):
    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        root = Path(self.root)
        source, include = root / "src", root.parent.parent / "proto"
        output = source / "lianadb" / "v1"
        if (root / "PKG-INFO").exists():
            return  # A source distribution already contains the generated code.

        files = sorted(include.glob("liana/v1/*.proto"))
        if not files:
            raise RuntimeError(f"{include}/liana/v1 has no .proto files; build from a complete clone of Liana")

        shutil.rmtree(output, ignore_errors=True)
        with tempfile.TemporaryDirectory() as directory:
            encoded = Path(directory) / "descriptors"
            options = [f"-I{include}", f"--pyi_out={directory}", f"--descriptor_set_out={encoded}"]
            subprocess.run([sys.executable, "-m", "grpc_tools.protoc", *options, *files], check=True)
            descriptors = FileDescriptorSet.FromString(encoded.read_bytes())

            output.mkdir()
            for hints in Path(directory).glob("liana/v1/*.pyi"):
                (output / hints.name).write_text(hints.read_text().replace("from liana.v1 ", "from lianadb.v1 "))

        for file in descriptors.file:
            name = Path(file.name).stem
            remove_http_annotations(file, output / f"{name}_pb2.pyi")
            (output / f"{name}_pb2.py").write_text(messages_module(file))
            if file.service:
                (output / f"{name}_pb2_grpc.py").write_text(stubs_module(file))
        (output / "__init__.py").write_text('"""The generated messages and gRPC stubs of the API."""\n')
