"""Tests registry credentials in Docker's config.json and in credential helpers."""

import base64
import json
from pathlib import Path

import pytest

from cli.api.errors import CliError
from cli.credentials import (
    DOCKER_HUB_SERVER,
    CredentialStore,
    encode_auth_header,
    image_auth_headers,
    registry_key_for_image,
)

CREDENTIALS = {"username": "me", "password": "se:cret"}


def test_credentials_are_stored_in_docker_config(tmp_path: Path) -> None:
    environment = {"DOCKER_CONFIG": str(tmp_path / "d")}
    config_path = CredentialStore(environment).save("reg:5000", CREDENTIALS)
    assert config_path == str(tmp_path / "d" / "config.json")
    assert Path(config_path).stat().st_mode & 0o777 == 0o600
    config = json.loads(Path(config_path).read_text())
    assert config == {"auths": {"reg:5000": {"auth": base64.b64encode(b"me:se:cret").decode()}}}
    assert CredentialStore(environment).get("https://reg:5000/v2/")["password"] == "se:cret"
    assert CredentialStore(environment).get(DOCKER_HUB_SERVER) == {}
    assert CredentialStore(environment).remove("reg:5000")
    assert not CredentialStore(environment).remove("reg:5000")


def test_storing_credentials_preserves_other_settings(tmp_path: Path) -> None:
    (tmp_path / "config.json").write_text('{"detachKeys": "ctrl-x", "auths": null}')
    CredentialStore({"DOCKER_CONFIG": str(tmp_path)}).save("r.io", CREDENTIALS)
    assert json.loads((tmp_path / "config.json").read_text())["detachKeys"] == "ctrl-x"


def test_missing_credential_helper_warns_and_continues_anonymously(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    store = CredentialStore({"DOCKER_CONFIG": str(tmp_path)})
    store.save("r.io", CREDENTIALS)
    config = json.loads((tmp_path / "config.json").read_text())
    (tmp_path / "config.json").write_text(json.dumps({**config, "credHelpers": {"other.io": "none"}}))
    assert list(CredentialStore({"DOCKER_CONFIG": str(tmp_path)}).get_all()) == ["r.io"]
    assert "WARNING: cannot run credential helper docker-credential-none" in capsys.readouterr().err
    monkeypatch.setenv("DOCKER_CONFIG", str(tmp_path))
    assert image_auth_headers("other.io/x") == {"X-Registry-Auth": encode_auth_header({})}


def test_credential_helper_stores_gets_and_erases_credentials(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    helper = tmp_path / "docker-credential-test"
    helper.write_text(f"""#!/bin/sh
case $1 in
store) cat > {tmp_path}/kept;;
get) test -f {tmp_path}/kept && cat {tmp_path}/kept || {{ echo credentials not found in native keychain; exit 1; }};;
erase) rm {tmp_path}/kept;;
esac
""")
    helper.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/usr/bin:/bin")
    (tmp_path / "config.json").write_text('{"credsStore": "test"}')
    store = CredentialStore({"DOCKER_CONFIG": str(tmp_path)})
    assert store.get("r.io") == {}
    assert "test" in store.save("r.io", CREDENTIALS)
    assert store.get("r.io") == {**CREDENTIALS, "serveraddress": "r.io"}
    store.remove("r.io")
    assert store.get("r.io") == {}
    (tmp_path / "config.json").write_text('{"credHelpers": {"r.io": "none"}}')
    with pytest.raises(CliError, match="cannot run credential helper docker-credential-none"):
        CredentialStore({"DOCKER_CONFIG": str(tmp_path)}).get("r.io")


def test_registry_is_derived_from_image_name() -> None:
    assert (
        registry_key_for_image("busybox")
        == registry_key_for_image("team/app")
        == registry_key_for_image("docker.io/x/y")
        == DOCKER_HUB_SERVER
    )
    assert registry_key_for_image("localhost/app") == "localhost"
    assert registry_key_for_image("reg:5000/a/b") == "reg:5000"
    assert json.loads(base64.urlsafe_b64decode(encode_auth_header(CREDENTIALS))) == CREDENTIALS
