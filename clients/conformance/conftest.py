"""Makes a test of each scenario for each runner, and plays the selected ones together."""

import os
import shutil
from collections.abc import Iterator

import pytest

from driver import scenario, selection
from driver.device import RUNNERS
from driver.play import Timing
from driver.schedule import Schedule


def pytest_addoption(parser: pytest.Parser) -> None:
    add = parser.addoption
    add("--runner", action="append", choices=list(RUNNERS), help="use this runner; default: all")
    add("--skip-runner", action="append", choices=list(RUNNERS), default=[], help="leave it out")
    add("--wait-seconds", type=float, default=60, help="time limit of a step")
    add("--plays-max", type=int, default=6, help="plays that run at the same time")
    add("--delay-ms-max", type=float, default=0, help="delay the devices' packets at random")
    add("--seed", type=int, help="replace the seed of random scenarios")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "play" in metafunc.fixturenames:
        option = metafunc.config.getoption
        scenarios = sorted(scenario.load(option("seed")), key=lambda one: one.disturbs_nodes)
        runners = [one for one in option("runner") or RUNNERS if one not in option("skip_runner")]
        plays = [(one, runner) for one in scenarios for runner in runners]
        plays = [(one, runner) for one, runner in plays if selection.plays(runner, one.name)]
        metafunc.parametrize("play", plays, ids=[f"{runner}-{one.name}" for one, runner in plays])


@pytest.fixture(scope="session")
def schedule(request: pytest.FixtureRequest, tmp_path_factory) -> Iterator[Schedule]:
    selected = [item for item in request.session.items if "play" in item.fixturenames]
    plays = [item.callspec.params["play"] for item in selected]
    directory, option = tmp_path_factory.mktemp("conformance"), request.config.getoption
    timing = Timing(option("wait_seconds"), option("delay_ms_max") / 1_000)
    with Schedule(plays, directory, option("plays_max"), timing) as running:
        yield running
    if not os.environ.get("CARILLON_TEST_KEEP"):
        shutil.rmtree(directory, ignore_errors=True)
