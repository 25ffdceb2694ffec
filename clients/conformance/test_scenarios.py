"""Reports the result of each scenario for each runner."""

import pytest

from driver import Failure


def test_play(play, schedule, record_property):
    try:
        record_property("seconds", schedule.wait(*play))
    except Failure as failure:
        report = str(failure)
    else:
        return
    pytest.fail(report, pytrace=False)
