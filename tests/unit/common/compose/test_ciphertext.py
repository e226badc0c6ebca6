"""Tests that values which are still encrypted with sops are never deployed."""

from pathlib import Path

import pytest

from cli.api.errors import CliError
from cli.stack.build.config import plan_builds
from common.compose.errors import ComposeError
from common.compose.project import translate_project
from common.composefile.contents import read_secrets_and_configs
from common.composefile.dotenv import read_dotenv
from common.composefile.normalize import normalize_project
from common.errors import InvalidArgument
from tests.unit.common.compose.test_project_semantics import load_project

ENCRYPTED = "ENC[AES256_GCM,data:c2VjcmV0,iv:aXY+aXY/aXY=,tag:dGFn==,type:str]"
ENV_FILE = f"PASSWORD={ENCRYPTED}\nsops_mac={ENCRYPTED}\nsops_version=3.9.0\n"


def deploy_errors(directory: Path, text: str, **shell: str) -> list[str]:
    (directory / ".env").write_text(ENV_FILE)
    compose = load_project(directory, text, **shell).compose
    return [error.message for error in translate_project("shop", normalize_project(compose)).errors]


@pytest.mark.parametrize(
    ("text", "where"),
    [
        ("services: {a: {image: x, environment: {URL: 'db://me:${PASSWORD}@db'}}}", "services.a.environment.URL"),
        ("services: {a: {image: x, environment: [PASSWORD]}}", "services.a.environment.PASSWORD"),
        ("services: {a: {image: x, env_file: .env}}", "services.a.environment.PASSWORD"),
        ("services: {a: {image: x, env_file: [{path: .env, format: raw}]}}", "services.a.environment.PASSWORD"),
        (f"services: {{a: {{image: x, command: [login, '{ENCRYPTED}']}}}}", "services.a.command[1]"),
        (
            "services: {a: {image: x, volumes: ['v:/v']}}\nvolumes: {v: {driver_opts: {o: 'password=${PASSWORD}'}}}",
            "volumes.v.driver_opts.o",
        ),
    ],
)
def test_encrypted_value_is_rejected_once_with_its_location(tmp_path: Path, text: str, where: str) -> None:
    [message] = deploy_errors(tmp_path, text)
    assert message.startswith(f"{where}: the value is encrypted with sops: decrypt")


def test_encrypted_variable_is_accepted_if_the_shell_overrides_it_or_nothing_uses_it(tmp_path: Path) -> None:
    text = "services: {a: {image: x, environment: [PASSWORD]}}"
    assert deploy_errors(tmp_path, text, PASSWORD="as set by sops exec-env") == []
    assert deploy_errors(tmp_path, "services: {a: {image: x, command: [grep, 'ENC[AES256_GCM,data:']}}") == []


@pytest.mark.parametrize("section", ["secrets", "configs"])
@pytest.mark.parametrize("source", ["file: ./key", "environment: PASSWORD"])
def test_encrypted_secret_or_config_is_rejected(tmp_path: Path, section: str, source: str) -> None:
    (tmp_path / ".env").write_text(ENV_FILE)
    (tmp_path / "key").write_text(f'{{"data": "{ENCRYPTED}"}}')
    project = load_project(
        tmp_path, f"services: {{a: {{image: x, {section}: [key]}}}}\n{section}: {{key: {{{source}}}}}"
    )
    with pytest.raises(ComposeError, match=rf"{section}\.key: the content is encrypted with sops"):
        read_secrets_and_configs(project.compose)


def test_encrypted_build_argument_is_rejected(tmp_path: Path) -> None:
    (tmp_path / ".env").write_text(ENV_FILE)
    project = load_project(tmp_path, "services: {a: {build: {context: ., args: [PASSWORD]}}}")
    with pytest.raises(CliError, match=r"services\.a\.build\.args\.PASSWORD: the value is encrypted with sops"):
        plan_builds(project)


def test_env_file_that_sops_wrapped_in_json_is_named_as_encrypted(tmp_path: Path) -> None:
    (tmp_path / "app.env").write_text(f'{{\n"data": "{ENCRYPTED}"\n}}\n')
    with pytest.raises(InvalidArgument, match=r"app\.env is encrypted with sops"):
        read_dotenv(str(tmp_path / "app.env"), {})
