"""Checks that the guide runner notices a sample that differs from the real output."""

import shlex
from pathlib import Path
from unittest.mock import Mock

import pytest

from examples.lab.host import REPO
from tests.harness.manual import Reader, parse_blocks
from tests.harness.output_samples import matches_sample

OUTPUT = """\
ID             NAME   REPLICAS   NODE       CREATED                  MEMORY
uafxbpckqdza   web    2/2        manager1   Less than a second ago   704KiB

deployed at 2027-01-19 07:01:02 UTC
done in 1.5s
"""


@pytest.mark.parametrize(
    "sample",
    [
        "7kq2m0c4xw9d web 2/2 node3 4 minutes ago 1.2MiB",
        "ID NAME …\n…\ndone in 20s",
        "ID NAME … REPLICAS NODE CREATED MEMORY …",
        "… 2/2 …\n…\ndeployed at 2026-03-02 05:00:36 UTC",
    ],
)
def test_sample_matches_with_other_ids_times_and_nodes(sample: str) -> None:
    assert matches_sample(sample, OUTPUT)


@pytest.mark.parametrize(
    "sample",
    [
        "7kq2m0c4xw9d web 1/2 node3 4 minutes ago 1.2MiB",  # another count
        "7kq2m0c4xw9d api 2/2 node3 4 minutes ago 1.2MiB",  # another name
        "ID NAME REPLICAS",  # an unmarked omission at the end of a line
        "in 20s",  # and at its start
        "ID NAME …\ndone in 20s",  # and of lines
        "done in 20s\n…\nID NAME …",  # another order
        "done in .*",
        "…",
    ],
)
def test_different_sample_does_not_match(sample: str) -> None:
    assert not matches_sample(sample, OUTPUT)


def _follow_page(directory: Path, kind: str, sample: str) -> None:
    """Run a page that prints a line and shows `sample`, in a local shell."""
    page = directory / "page.md"
    page.write_text(f"```sh\necho {shlex.quote('1 to change')}\n```\n\nIt prints:\n\n```{kind}\n{sample}\n```\n")
    lab = Mock(hosts=[Mock()])
    Reader(lab, str(page), str(directory), lambda *command: [*command], {"node1": "manager1"}).finish()


def test_runner_fails_only_for_a_wrong_sample(tmp_path: Path) -> None:
    _follow_page(tmp_path, "text output", "1 to change")
    with pytest.raises(AssertionError, match="shows:\n2 to change\n\nbut the output is:\n1 to change"):
        _follow_page(tmp_path, "text output", "2 to change")


@pytest.mark.parametrize("kind", ["text", "text sample"])
def test_runner_ignores_the_samples_of_frozen_guides(tmp_path: Path, kind: str) -> None:
    _follow_page(tmp_path, kind, "2 to change")


def test_every_sample_in_a_guide_is_compared() -> None:
    for page in [REPO / "docs/tutorial.md", *REPO.glob("docs/guides/*.md")]:
        assert [block.text for block in parse_blocks(str(page)) if block.language == "text"] == [], page.name
