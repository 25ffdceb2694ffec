"""The cluster settings and the join token."""

import grpc
import pytest
from carillon.admin.v1 import admin_pb2 as admin
from carillon.admin.v1 import admin_pb2_grpc
from client import check_error

DEFAULTS = admin.ClusterSettings(
    unavailable_after_s=30,
    lost_after_s=600,
    concurrent_moves_max=4,
    concurrent_moves_per_node_max=2,
    lost_nodes_max=1,
    snapshot_kib_per_s_max=65_536,
    rebalance=True,
    split_size_gib=32,
    split_load_commands_per_s=50_000,
    replication_factor=3,
    shards_min=16,
    shards_max=4_095,
    finalize_upgrade_after_s=86_400,
)


@pytest.fixture
def stub(channels) -> admin_pb2_grpc.AdminStub:
    return admin_pb2_grpc.AdminStub(channels[0])


def settings(stub) -> admin.ClusterSettings:
    return stub.GetClusterSettings(admin.GetClusterSettingsRequest(), timeout=5).settings


def update(stub, **change) -> admin.UpdateClusterSettingsResponse:
    return stub.UpdateClusterSettings(admin.UpdateClusterSettingsRequest(**change), timeout=5)


def test_update_changes_only_the_given_settings(stub):
    assert settings(stub) == DEFAULTS
    answer = update(stub, concurrent_moves_max=3, rebalance=False)
    assert answer.changed
    assert (answer.settings.concurrent_moves_max, answer.settings.rebalance) == (3, False)
    assert answer.settings.unavailable_after_s == 30
    assert not update(stub, concurrent_moves_max=3).changed
    update(stub, concurrent_moves_max=4, rebalance=True)


@pytest.mark.parametrize(
    "change, named",
    [
        ({"unavailable_after_s": 0}, "unavailable_after_s"),
        ({"lost_after_s": 29}, "lost_after_s"),
        ({"concurrent_moves_max": 65}, "concurrent_moves_max"),
        ({"concurrent_moves_per_node_max": 5}, "concurrent_moves_per_node_max"),
        ({"lost_nodes_max": 1025}, "lost_nodes_max"),
        ({"snapshot_kib_per_s_max": 63}, "snapshot_kib_per_s_max"),
        ({"split_size_gib": 1_048_577}, "split_size_gib"),
        ({"split_load_commands_per_s": 99}, "split_load_commands_per_s"),
        ({"shards_min": 0}, "shards_min"),
        ({"shards_max": 15}, "shards_max"),
        ({"replication_factor": 8}, "replication_factor"),
    ],
)
def test_setting_out_of_range_is_rejected_by_name(stub, change, named):
    with pytest.raises(grpc.RpcError, match=named) as raised:
        update(stub, **change)
    check_error(raised.value, grpc.StatusCode.INVALID_ARGUMENT, "SETTING_OUT_OF_RANGE")


def test_preferred_leader_zones_are_set_and_cleared(stub):
    zones = ["west", "east"]
    answer = update(stub, preferred_leader_zones=admin.Zones(zones=zones))
    assert answer.changed and answer.settings.preferred_leader_zones == zones
    assert settings(stub).preferred_leader_zones == zones
    with pytest.raises(grpc.RpcError) as raised:
        update(stub, preferred_leader_zones=admin.Zones(zones=["z" * 256]))
    check_error(raised.value, grpc.StatusCode.INVALID_ARGUMENT, "SETTING_OUT_OF_RANGE")
    assert update(stub, preferred_leader_zones=admin.Zones()).settings == DEFAULTS


def test_rotated_join_token_is_new(stub):
    before = stub.GetJoinToken(admin.GetJoinTokenRequest(), timeout=5).join_token
    new = stub.RotateJoinToken(admin.RotateJoinTokenRequest(), timeout=5).join_token
    assert new not in ("", before)
    assert stub.GetJoinToken(admin.GetJoinTokenRequest(), timeout=5).join_token == new
