"""Renders a manager's metrics for a set of stored objects."""

from unittest.mock import Mock

from aiohttp import web

from manager.controllers.members import StandaloneConsensusGroup
from manager.dispatcher.dispatcher import Dispatcher
from manager.loops.all import create_control_loops
from manager.loops.driver import ControlLoopDriver
from manager.metrics import LatencyHistograms, MetricsEndpoint
from manager.store.base import PutObject, StoredObject
from manager.store.memory_log import InMemoryConsensusLog
from manager.store.raft.peers.peers import RaftTransportStats
from manager.store.raft.stats import RaftStats
from manager.store.store import open_store


async def manager_metrics(*objects: StoredObject) -> str:
    async with open_store(InMemoryConsensusLog()) as store:
        await store.commit([PutObject(stored) for stored in objects])
        histograms, raft_stats = LatencyHistograms(), RaftStats("", False, *[0] * 8)
        driver = ControlLoopDriver(store, histograms.instrument_loops(create_control_loops()))
        endpoint = MetricsEndpoint(
            store,
            StandaloneConsensusGroup("n1"),
            Dispatcher(store),
            driver,
            histograms,
            lambda: raft_stats,
            RaftTransportStats,
        )
        body = (await endpoint.scrape(Mock(web.Request))).body
        assert isinstance(body, bytes)
        return body.decode()
