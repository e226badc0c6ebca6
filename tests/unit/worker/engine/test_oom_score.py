"""Tests the order in which the kernel kills containers when their node runs out of memory."""

import pytest

from common.host.oom import EXPENDABLE_OOM_SCORE_ADJUSTMENT
from common.model.container import HostConfig
from worker.engine.bundle.oom_score import DATA_SERVER_ANNOTATION, RESERVATION_ANNOTATION, choose_oom_score

MB = 1 << 20
NODE = 1000 * MB
INSTALLED_DAEMON = -900
DATA_SERVER = {DATA_SERVER_ANNOTATION: "true"}


def reserve(size: int) -> dict[str, str]:
    return {RESERVATION_ANNOTATION: str(size)}


@pytest.mark.parametrize(
    ("host", "score"),
    [
        (HostConfig(), 0),
        (HostConfig(annotations=reserve(700 * MB)), -700),
        (HostConfig(memory_reservation=300 * MB), -300),
        (HostConfig(annotations=DATA_SERVER), -250),
        (HostConfig(annotations=DATA_SERVER | reserve(100 * MB)), -350),
        (HostConfig(annotations=DATA_SERVER | reserve(100 * MB), oom_score_adj=7), 7),
        (HostConfig(annotations={RESERVATION_ANNOTATION: "much"}), 0),
    ],
)
def test_scores_next_to_the_installed_daemon(host: HostConfig, score: int) -> None:
    assert choose_oom_score(host, NODE, INSTALLED_DAEMON) == score


@pytest.mark.parametrize("daemon", [-1000, INSTALLED_DAEMON, -500, 0, 200])
def test_containers_rank_between_the_daemon_and_previews(daemon: int) -> None:
    protected = choose_oom_score(HostConfig(annotations=DATA_SERVER | reserve(NODE)), NODE, daemon)
    ordinary = choose_oom_score(HostConfig(), NODE, daemon)
    assert daemon < protected < ordinary < EXPENDABLE_OOM_SCORE_ADJUSTMENT


def test_score_is_valid_next_to_an_expendable_daemon() -> None:
    assert choose_oom_score(HostConfig(), NODE, 1000) == 1000
