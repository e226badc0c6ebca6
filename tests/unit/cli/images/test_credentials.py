"""Tests registry credentials in Docker's config.json and in credential helpers."""

import base64
import json
import sys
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


@pytest.mark.parametrize("listing", ["null", "unknown command"])
def test_helper_that_cannot_list_does_not_break_anonymous_pulls(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, listing: str
) -> None:
    helper = tmp_path / "docker-credential-test"
    helper.write_text(f'#!/bin/sh\ntest "$1" = list && echo {listing} && exit\necho credentials not found; exit 1\n')
    helper.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    (tmp_path / "config.json").write_text('{"credsStore": "test"}')
    assert CredentialStore({"DOCKER_CONFIG": str(tmp_path)}).get("r.io") == {}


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


HUB_NAMES = ["docker.io", "https://docker.io", "index.docker.io", "registry-1.docker.io", DOCKER_HUB_SERVER]
# Like docker-credential-pass, this helper fails to erase a missing entry.
KEYCHAIN_HELPER = """
import json, pathlib, sys
file = pathlib.Path(sys.argv[0]).with_name("keychain.json")
entries, text = json.loads(file.read_text()), sys.stdin.read()
if sys.argv[1] == "store":
    entries[json.loads(text)["ServerURL"]] = json.loads(text)
elif sys.argv[1] == "erase":
    del entries[text]
elif sys.argv[1] == "list":
    print(json.dumps(dict.fromkeys(entries, "me")))
elif text in entries:
    print(json.dumps(entries[text]))
else:
    print("credentials not found in native keychain")
    sys.exit(1)
file.write_text(json.dumps(entries))
"""


def auths(passwords: dict[str, str]) -> str:
    entries = {name: {"auth": base64.b64encode(f"me:{word}".encode()).decode()} for name, word in passwords.items()}
    return json.dumps({"auths": entries})


def open_store(directory: Path, auth_config: str = "") -> CredentialStore:
    return CredentialStore({"DOCKER_CONFIG": str(directory), "DOCKER_AUTH_CONFIG": auth_config})


@pytest.mark.parametrize("name", HUB_NAMES)
def test_docker_hub_login_is_stored_under_dockers_key(tmp_path: Path, name: str) -> None:
    open_store(tmp_path).save(name, CREDENTIALS)
    assert list(json.loads((tmp_path / "config.json").read_text())["auths"]) == [DOCKER_HUB_SERVER]
    assert open_store(tmp_path).get(registry_key_for_image("team/private"))["password"] == "se:cret"


@pytest.mark.parametrize("name", HUB_NAMES)
def test_docker_hub_login_of_an_earlier_release_is_used_replaced_and_removed(tmp_path: Path, name: str) -> None:
    (tmp_path / "config.json").write_text(auths({name: "old", "r.io": "other"}))
    assert open_store(tmp_path).get(DOCKER_HUB_SERVER)["password"] == "old"

    open_store(tmp_path).save("docker.io", CREDENTIALS)
    passwords = {server: auth["password"] for server, auth in open_store(tmp_path).get_all().items()}
    assert passwords == {DOCKER_HUB_SERVER: "se:cret", "r.io": "other"}

    assert open_store(tmp_path).remove(DOCKER_HUB_SERVER)
    assert list(json.loads((tmp_path / "config.json").read_text())["auths"]) == ["r.io"]


@pytest.mark.parametrize("config", [{"credsStore": "test"}, {"credHelpers": {"docker.io": "test"}}])
def test_docker_hub_login_of_an_earlier_release_in_a_helper_is_used_replaced_and_removed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, config: dict[str, object]
) -> None:
    helper = tmp_path / "docker-credential-test"
    helper.write_text(f"#!{sys.executable} -S{KEYCHAIN_HELPER}")
    helper.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path))
    keychain = tmp_path / "keychain.json"
    (tmp_path / "config.json").write_text(json.dumps(config))
    store = open_store(tmp_path)

    for logs_in_again in (False, True):
        keychain.write_text(json.dumps({"docker.io": {"Username": "me", "Secret": "old"}}))
        assert store.get(DOCKER_HUB_SERVER)["password"] == "old"
        if logs_in_again:
            assert store.save("docker.io", CREDENTIALS) == "the credential helper test"
            assert store.get(DOCKER_HUB_SERVER)["password"] == "se:cret"
        assert store.remove(DOCKER_HUB_SERVER)
        assert json.loads(keychain.read_text()) == {}


def test_auth_config_applies_only_to_registries_without_a_stored_login(tmp_path: Path) -> None:
    (tmp_path / "config.json").write_text(auths({"r.io": "stored"}))
    store = open_store(tmp_path, auths({"https://r.io": "job", "ci.io:5000": "job:1", "docker.io": "hub"}))
    passwords = {server: auth["password"] for server, auth in store.get_all().items()}
    assert passwords == {"r.io": "stored", "ci.io:5000": "job:1", DOCKER_HUB_SERVER: "hub"}
    assert store.get("ci.io") == {}

    assert not store.remove("ci.io:5000")
    store.save("new.io", CREDENTIALS)
    assert list(open_store(tmp_path).get_all()) == ["new.io", "r.io"], "the variable is never written to disk"


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ('{"auths": hush', "invalid JSON at line 1, column 11"),
        ('["hush"]', "it has no `auths` object"),
        ('{"auths": {"a.io": {"password": "hush"}}}', "the entry for a.io has no valid `auth`"),
        ('{"auths": {"a.io": {"auth": "hush"}}}', "the entry for a.io has no valid `auth`"),
        ('{"auths": {"a.io": "hush"}}', "the entry for a.io has no valid `auth`"),
    ],
)
def test_invalid_auth_config_warns_once_without_its_content(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], text: str, reason: str
) -> None:
    (tmp_path / "config.json").write_text(auths({"r.io": "stored"}))
    assert list(open_store(tmp_path, text).get_all()) == ["r.io"]
    assert open_store(tmp_path, text).get("a.io") == {}
    (warning,) = capsys.readouterr().err.splitlines()
    assert warning.startswith(f"WARNING: ignoring DOCKER_AUTH_CONFIG: {reason}. Expected ")
    assert "hush" not in warning
