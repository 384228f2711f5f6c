"""The protobuf messages, from descriptors that are compiled when the wheel is built.

Generated modules would require a protobuf library as new as their generator, and could collide with an application's own stubs.
"""
from importlib import resources
from types import SimpleNamespace
from typing import TYPE_CHECKING, Any

from google.protobuf import descriptor_pb2, descriptor_pool, message_factory

__all__ = ["Status", "error", "jobs", "log", "messaging", "security"]

_POOL = descriptor_pool.DescriptorPool()
for _file in descriptor_pb2.FileDescriptorSet.FromString(resources.files("semel").joinpath("descriptors.binpb").read_bytes()).file:
    _POOL.Add(_file)


def _module(path: str) -> SimpleNamespace:
    file = _POOL.FindFileByName(path)
    messages = {name: message_factory.GetMessageClass(message) for name, message in file.message_types_by_name.items()}
    return SimpleNamespace(**messages, **{value.name: value.number for enum in file.enum_types_by_name.values() for value in enum.values})


def _status() -> Any:
    """The part of google.rpc.Status that holds the details of an error."""
    field = descriptor_pb2.FieldDescriptorProto
    file = descriptor_pb2.FileDescriptorProto(name="status.proto", syntax="proto3")
    detail = file.message_type.add(name="Detail")
    detail.field.add(name="type_url", number=1, type=field.TYPE_STRING, label=field.LABEL_OPTIONAL)
    detail.field.add(name="value", number=2, type=field.TYPE_BYTES, label=field.LABEL_OPTIONAL)
    status = file.message_type.add(name="Status")
    status.field.add(name="details", number=3, type=field.TYPE_MESSAGE, type_name=".Detail", label=field.LABEL_REPEATED)
    _POOL.Add(file)
    return _module(file.name).Status


Status = _status()

if TYPE_CHECKING:
    # scripts/lint generates these from proto/.
    from semel.jobs.v1 import jobs_pb2 as jobs
    from semel.v1 import error_pb2 as error
    from semel.v1 import log_pb2 as log
    from semel.v1 import messaging_pb2 as messaging
    from semel.v1 import security_pb2 as security
else:
    jobs = _module("semel/jobs/v1/jobs.proto")
    error, log, messaging, security = (_module(f"semel/v1/{name}.proto") for name in ("error", "log", "messaging", "security"))
