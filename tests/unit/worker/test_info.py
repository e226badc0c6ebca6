"""Tests the settings and tool versions reported by GET /info and GET /version."""

import subprocess
from pathlib import Path

import pytest

from common.settings import DaemonSettings
from worker.host.host import _registry_config, tool_versions


def test_version_lookup_is_retried_after_a_timeout(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    crun = tmp_path / "crun"
    crun.write_text("#!/bin/sh\necho crun version 1.2\n")
    crun.chmod(0o755)
    settings = DaemonSettings(runtime=str(crun), conmon=str(tmp_path / "conmon"))

    def raise_timeout(*_: object, **__: object) -> None:
        raise subprocess.TimeoutExpired("crun", 5)

    with monkeypatch.context() as patch:
        patch.setattr(subprocess, "run", raise_timeout)
        assert tool_versions(settings) == {"crun": "unknown", "conmon": "unknown"}
    assert tool_versions(settings) == {"crun": "1.2", "conmon": "unknown"}  # conmon is not installed


def test_mirrors_and_insecure_registries_are_shown() -> None:
    mirrors = ["https://me:secret@one", "quay.io=https://two/"]
    config = _registry_config(DaemonSettings(registry_mirrors=mirrors, insecure_registries=["10.9.0.0/16", "reg:5000"]))
    assert config["Mirrors"] == ["https://***@one/"]
    assert config["InsecureRegistryCIDRs"] == ["10.9.0.0/16", "::1/128", "127.0.0.0/8"]
    indexes = {name: (index["Mirrors"], index["Secure"]) for name, index in config["IndexConfigs"].items()}
    assert indexes == {
        "docker.io": (config["Mirrors"], True),
        "quay.io": (["https://two/"], True),
        "reg:5000": ([], False),
    }
