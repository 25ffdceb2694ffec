"""Runs many plays on shared clusters, while pytest waits for one of them.

The plays have no thread of their own. pytest changes the environment between tests, and a process
that another thread starts at that moment fails with `EFAULT`.
"""

import asyncio
import contextlib
import itertools
import pathlib
import time

from .play import Play, Timing
from .scenario import Scenario
from .site import Site


class NodeSteps:
    """Runs a step on a node once, when all plays of its scenario have reached it or ended."""

    def __init__(self, site: Site, plays: int) -> None:
        self._site, self._plays = site, plays
        self._waiting: list[tuple[str, int | None, asyncio.Future]] = []

    async def reach(self, action: str, node: int | None) -> None:
        done = asyncio.get_running_loop().create_future()
        self._waiting.append((action, node, done))
        await self._run_if_complete()
        await done

    async def leave(self) -> None:
        self._plays -= 1
        await self._run_if_complete()

    async def _run_if_complete(self) -> None:
        if not self._waiting or len(self._waiting) < self._plays:
            return
        waiting, self._waiting = self._waiting, []
        (result,) = await asyncio.gather(
            self._site.disturb(*waiting[0][:2]), return_exceptions=True
        )
        for *_, done in waiting:
            if result is None:
                done.set_result(None)
            else:
                done.set_exception(result)


class Schedule:
    """Overlaps the plays that disturb no node. Then it plays each other scenario alone, with all
    its runners at the same time.
    """

    def __init__(
        self,
        plays: list[tuple[Scenario, str]],
        directory: pathlib.Path,
        plays_max: int,
        timing: Timing,
    ) -> None:
        self._plays, self._directory = plays, directory
        self._plays_max, self._timing = plays_max, timing
        self._loop = asyncio.new_event_loop()
        self._results = {(one.name, runner): self._loop.create_future() for one, runner in plays}
        self._numbers = itertools.count(1)
        self._task = self._loop.create_task(self._run())

    def __enter__(self) -> Schedule:
        return self

    def __exit__(self, *_: object) -> None:
        if not all(result.done() for result in self._results.values()):
            self._task.cancel()
        self._loop.run_until_complete(asyncio.wait([self._task]))
        self._loop.close()

    def wait(self, scenario: Scenario, runner: str) -> float:
        """Returns the seconds that a play took, or raises its failure or that of the clusters."""
        result = self._results[scenario.name, runner]
        first = asyncio.wait([result, self._task], return_when=asyncio.FIRST_COMPLETED)
        self._loop.run_until_complete(first)
        if not result.done():
            self._task.result()
        return result.result()

    async def _run(self) -> None:
        async with contextlib.AsyncExitStack() as running:
            sites = {}
            for kind in {scenario.cluster for scenario, _ in self._plays}:
                sites[kind] = Site(kind, self._directory / kind, self._timing.wait_seconds)
                running.enter_context(sites[kind].cluster)
                running.push_async_callback(sites[kind].http.aclose)
            slots = asyncio.Semaphore(self._plays_max)

            async def overlap(scenario: Scenario, runner: str) -> None:
                async with slots:
                    site = sites[scenario.cluster]
                    await self._play(scenario, runner, site, NodeSteps(site, 1))

            calm = [overlap(*play) for play in self._plays if not play[0].disturbs_nodes]
            await asyncio.gather(*calm, return_exceptions=True)
            disturbing = {one.name: one for one, _ in self._plays if one.disturbs_nodes}
            for scenario in disturbing.values():
                runners = [runner for one, runner in self._plays if one.name == scenario.name]
                site = sites[scenario.cluster]
                await site.repair()
                steps = NodeSteps(site, len(runners))
                together = [self._play(scenario, runner, site, steps) for runner in runners]
                await asyncio.gather(*together, return_exceptions=True)

    async def _play(self, scenario: Scenario, runner: str, site: Site, steps: NodeSteps) -> None:
        result, started = self._results[scenario.name, runner], time.monotonic()
        directory = self._directory / str(next(self._numbers))
        try:
            await Play(scenario, runner, site, directory, self._timing, steps.reach).run()
        except Exception as error:
            result.set_exception(error)
        else:
            result.set_result(time.monotonic() - started)
        await steps.leave()
