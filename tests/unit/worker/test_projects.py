"""Tests the subprocess that reads compose files for the daemon."""

from pathlib import Path

import pytest

from common.errors import InvalidArgument
from worker.api.projects import compose_file


@pytest.mark.needs("root")
async def test_a_file_that_takes_too_much_memory_is_refused(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    tmp_path.chmod(0o755)
    (tmp_path / "compose.yaml").write_text("services: {a: {image: x}}")
    assert "a" in (await compose_file.load_compose_file(tmp_path, "compose.yaml", "shop")).project["services"]
    labels = ", ".join(f"l{number}: $A" for number in range(50))
    (tmp_path / "compose.yaml").write_text(f"services: {{a: {{image: x, labels: {{{labels}}}}}}}")
    (tmp_path / ".env").write_text(f"A={'x' * 1_000_000}")
    monkeypatch.setattr(compose_file, "MAX_COMPOSE_READER_MEMORY", 96 << 20)
    with pytest.raises(InvalidArgument, match=r"compose\.yaml.* 96 MiB"):
        await compose_file.load_compose_file(tmp_path, "compose.yaml", "shop")
