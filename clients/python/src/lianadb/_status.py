"""The parts of google.rpc.Status and its details that the client reads.

They have a descriptor pool of their own, so they work with any version of googleapis-common-protos, or without it.
"""

from typing import Any

from google.protobuf.descriptor_pb2 import FieldDescriptorProto as Field
from google.protobuf.descriptor_pb2 import FileDescriptorProto
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass

_pool: Any = DescriptorPool()


def _message(name: str, *fields: Field) -> Any:
    imports = [field.type_name.lstrip(".") for field in fields if field.type_name]
    file = FileDescriptorProto(name=name, syntax="proto3", dependency=imports)
    file.message_type.add(name=name, field=fields)
    _pool.AddSerializedFile(file.SerializeToString())
    return GetMessageClass(_pool.FindMessageTypeByName(name))


def _scalar(number: int, name: str, kind: Any = Field.TYPE_STRING) -> Field:
    return Field(number=number, name=name, type=kind, label=Field.LABEL_OPTIONAL)


def _nested(number: int, name: str, message: Any, label: Any = Field.LABEL_OPTIONAL) -> Field:
    return Field(number=number, name=name, type=Field.TYPE_MESSAGE, type_name="." + message.__name__, label=label)


_Any = _message("Any", _scalar(1, "type_url"), _scalar(2, "value", Field.TYPE_BYTES))
_Entry = _message("Entry", _scalar(1, "key"), _scalar(2, "value"))
_Duration = _message("Duration", _scalar(1, "seconds", Field.TYPE_INT64), _scalar(2, "nanos", Field.TYPE_INT32))

Status = _message(
    "Status",
    _scalar(1, "code", Field.TYPE_INT32),
    _scalar(2, "message"),
    _nested(3, "details", _Any, Field.LABEL_REPEATED),
)
ErrorInfo = _message("ErrorInfo", _scalar(1, "reason"), _nested(3, "metadata", _Entry, Field.LABEL_REPEATED))
RetryInfo = _message("RetryInfo", _nested(1, "retry_delay", _Duration))
