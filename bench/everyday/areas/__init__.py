"""Holds one table for each area."""

from __future__ import annotations

from bench.everyday.areas import (
    administration,
    backups,
    compose,
    containers,
    files,
    images,
    lists,
    nodes,
    projects,
    remote,
    streams,
    swarm,
)
from bench.everyday.table import Area, Sizes

_MODULES = (containers, streams, files, lists, compose, images, swarm, nodes, remote, backups, projects, administration)


def all_areas(sizes: Sizes) -> list[Area]:
    return [module.area(sizes) for module in _MODULES]
