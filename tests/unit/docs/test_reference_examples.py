"""Checks the reference's examples without a daemon. tests/integration/guides/test_opening_examples.py runs those that open a page."""

import json
import re
import tomllib
from pathlib import Path

import msgspec
import pytest
from jsonschema import Draft7Validator

from common.composefile.document import parse_yaml_documents
from common.composefile.pre_start import expand_pre_start_hooks
from common.settings import DaemonSettings
from docs.schema import render_schema
from tests.harness.example_checks import is_accepted_by_shoal, parse_command, shoal_commands
from tests.harness.manual import Block, parse_blocks
from tests.harness.reference_pages import FEATURE_PAGES, REFERENCE_PAGES, read_opening

MAX_WORDS_BEFORE_EXAMPLE = 30
FILES_OF_EXAMPLES = ("aws.env", "ca.pem", "eab.key")
_COMMENT = re.compile(r"\s+# .*")


def _find_examples(*languages: str) -> list[object]:
    return [
        pytest.param(block, id=f"{page.stem}-{number}")
        for page in REFERENCE_PAGES
        for number, block in enumerate(parse_blocks(str(page)), 1)
        if block.language in languages
    ]


@pytest.mark.parametrize("page", FEATURE_PAGES, ids=lambda page: page.stem)
def test_feature_page_opens_with_an_example(page: Path) -> None:
    introduction, fence, _ = read_opening(page).partition("```")
    assert fence, "there is no code block above the first section"
    assert len(introduction.split()) <= MAX_WORDS_BEFORE_EXAMPLE


@pytest.mark.parametrize("block", _find_examples("sh", "bash", "console"))
def test_commands_parse(block: Block, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for name in FILES_OF_EXAMPLES:
        Path(name).touch()
    Path("wheels").mkdir()

    lines = block.text.replace("\\\n", "").splitlines()
    if block.language == "console":
        lines = [line[2:] for line in lines if line.startswith(("$ ", "# "))]
    for line in lines:
        for arguments in shoal_commands(_COMMENT.sub("", line)):
            parse_command(arguments)


@pytest.mark.parametrize("block", _find_examples("yaml"))
def test_compose_example_is_valid(block: Block) -> None:
    for document in parse_yaml_documents(block.text, "compose.yaml"):
        project = document.content or {}
        Draft7Validator(json.loads(render_schema())).validate(project)
        is_run = block.text.startswith("# compose.yaml\n")  # by the integration test, which also loads its files
        if "services" in project and not is_run:
            services = expand_pre_start_hooks("shop", project["services"])  # as the client does
            assert is_accepted_by_shoal(project | {"services": services})


@pytest.mark.parametrize("block", _find_examples("toml"))
def test_settings_example_has_known_keys(block: Block) -> None:
    known = {field.encode_name for field in msgspec.structs.fields(DaemonSettings)}
    assert tomllib.loads(block.text).keys() <= known
