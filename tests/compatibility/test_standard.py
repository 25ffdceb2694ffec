"""The standard gRPC services: health and reflection."""

import grpc
import pytest
from client import CALL_SECONDS_MAX, raw_call
from google.protobuf.descriptor_pool import DescriptorPool
from grpc_health.v1 import health_pb2, health_pb2_grpc
from grpc_reflection.v1alpha.proto_reflection_descriptor_database import (
    ProtoReflectionDescriptorDatabase,
)

SERVING = health_pb2.HealthCheckResponse.SERVING
SERVICES = ["", "carillon.v1.Chat", "carillon.admin.v1.Admin"]


@pytest.mark.parametrize("service", SERVICES)
def test_health_reports_each_service(channels, service):
    for channel in channels:
        stub = health_pb2_grpc.HealthStub(channel)
        request = health_pb2.HealthCheckRequest(service=service)
        assert stub.Check(request, timeout=5).status == SERVING
        watch = stub.Watch(request, timeout=5)
        assert next(watch).status == SERVING
        watch.cancel()


def test_reflection_lists_public_services(channels):
    database = ProtoReflectionDescriptorDatabase(channels[0])
    services = set(database.get_services())
    assert {"carillon.v1.Chat", "carillon.admin.v1.Admin", "grpc.health.v1.Health"} <= services
    assert not [name for name in services if "internal" in name], "internal services"
    pool = DescriptorPool(database)
    methods = pool.FindServiceByName("carillon.v1.Chat").methods_by_name
    assert methods["Connect"].client_streaming and methods["Connect"].server_streaming
    assert set(methods) >= {"SendMessage", "ListMessages", "Sync", "MarkRead"}
    assert "sent_at_ms" in pool.FindMessageTypeByName("carillon.v1.Message").fields_by_name


def test_client_port_has_no_internal_services(channels):
    call = raw_call(channels[0], "/carillon.internal.v1.Peer/Status")
    with pytest.raises(grpc.RpcError) as raised:
        call(b"", timeout=CALL_SECONDS_MAX)
    assert raised.value.code() is grpc.StatusCode.UNIMPLEMENTED
