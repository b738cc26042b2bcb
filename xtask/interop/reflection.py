"""Reads the server's definitions with grpcio's reflection client, which speaks v1alpha. Argument: the server's address."""

# mypy: disable-error-code="import-not-found, import-untyped"

import sys
from collections.abc import Iterator
from typing import Any

import grpc
from google.protobuf.descriptor_pool import DescriptorPool
from google.protobuf.message_factory import GetMessageClass
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import ProtoReflectionDescriptorDatabase


def call(channel: Any, service: str, method: str, requests: Iterator[dict[str, Any]]) -> Any:
    """Calls a method with two streams, knowing only what reflection says about it. Returns the responses."""
    pool = DescriptorPool(ProtoReflectionDescriptorDatabase(channel))
    found = pool.FindServiceByName(service).methods_by_name[method]
    request, response = GetMessageClass(found.input_type), GetMessageClass(found.output_type)
    stream = channel.stream_stream(f"/{service}/{method}", request.SerializeToString, response.FromString)
    return stream((request(**fields) for fields in requests), timeout=300)


def main(address: str) -> None:
    """Checks that both versions list the same services, and that the definitions suffice to open the streams."""
    with grpc.insecure_channel(address) as channel:
        services = list(ProtoReflectionDescriptorDatabase(channel).get_services())
        [listed] = call(channel, "grpc.reflection.v1.ServerReflection", "ServerReflectionInfo", iter([{"list_services": ""}]))
        assert [service.name for service in listed.list_services_response.service] == services, listed
        for service in ("producerpb.ProducerStream", "workerpb.WorkerStream"):
            assert service in services, services
            assert next(call(channel, service, "Stream", iter([{"hello": {"client": "reflection"}}]))).HasField("hello_ack")


if __name__ == "__main__":
    main(*sys.argv[1:])
