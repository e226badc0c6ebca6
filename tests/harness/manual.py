"""Runs the code blocks of a manual page on a lab, verbatim and in order, as a reader would.

| Block | Meaning |
|---|---|
| `sh` | Commands that must succeed. They run on the first manager, or on the host named after the language: `sh node2`. |
| `yaml` | A file, if its first line is a comment with the file name. `# add to NAME` merges the block into that file. |
| `bash` | Commands that need the internet or a third-party service. They run only through `Reader.run_block`. |
| `text output` | An excerpt of what the preceding commands print. It is compared whenever they run; see output_samples.py. |

Exported variables carry over to later blocks, and `$TOKEN` is the last join token that the page printed.
"""

import re
import subprocess
import textwrap
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from copy import copy
from dataclasses import dataclass, replace
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Self

import yaml

from examples.lab.host import REPO, Host
from examples.lab.hosts import Lab
from examples.lab.processes import load_factor
from tests.harness.images import archive, busybox_layer, layer
from tests.harness.lab import ClusterLab, lab
from tests.harness.output_samples import matches_sample

WELCOME_PAGE = "<h1>Welcome to nginx!</h1>"
GALLERY_PAGE = "<title>Gallery</title>"
DATABASE_DUMP = "-- PostgreSQL database cluster dump"
BLOCK_TIMEOUT = 600  # seconds

_CODE_BLOCK = re.compile(r"^( *)```(\w+)(?: (\w+))?\n(.*?)^\1```$", re.MULTILINE | re.DOTALL)
_SKIPPED_COMMANDS = (
    "pipx ",  # needs a package index; tests/release/distributions installs the wheel
)
_PROLOGUE = f"""\
exec 2>&1
export PATH={REPO}/.venv/bin:$PATH
mkdir -p ~/.docker && cd
ln -sfn {REPO}/.venv/docker/cli-plugins ~/.docker/cli-plugins
echo 'no-progress-meter' > ~/.curlrc
[ ! -e ~/.exports ] || . ~/.exports
trap 'export -p > ~/.exports' EXIT
shoal() {{ command shoal "$@" || [ "$1 $?" = "plan 2" ]; }}  # 2 means that changes are pending
"""


@dataclass(frozen=True)
class Block:
    language: str
    argument: str  # the word after the language
    text: str
    samples: tuple[str, ...] = ()  # of the output of its commands


def parse_blocks(page: str) -> list[Block]:
    """Return the code blocks of a page, given its path in the repository. Samples of output become part of their commands."""
    blocks: list[Block] = []
    for _, language, argument, indented in _CODE_BLOCK.findall((REPO / page).read_text()):
        text = textwrap.dedent(indented)
        if (language, argument) == ("text", "output"):
            follows_commands = bool(blocks) and blocks[-1].language in ("sh", "bash")
            assert follows_commands, f"{page}: no commands precede this output:\n{text}"
            blocks[-1] = replace(blocks[-1], samples=(*blocks[-1].samples, text))
        else:
            blocks.append(Block(language, argument, text))
    return blocks


def map_example_hosts(cluster_lab: Lab) -> dict[str, str]:
    """Map the manual's node names and addresses to those of the lab."""
    mapping = {}
    for number, host in enumerate(cluster_lab.hosts, 1):
        mapping[f"node{number}"] = host.name
        mapping[f"203.0.113.{number}"] = host.ip
    return mapping


def _merge_yaml(base: yaml.Node, addition: yaml.Node) -> yaml.Node:
    """Merge nodes instead of values, which keeps tags such as `!reset`."""
    if not isinstance(base, yaml.MappingNode) or not isinstance(addition, yaml.MappingNode):
        return addition

    entries = {key.value: (key, value) for key, value in base.value}
    for key, value in addition.value:
        if key.value in entries:
            value = _merge_yaml(entries[key.value][1], value)
        entries[key.value] = (key, value)
    entries = {name: (copy(key), value) for name, (key, value) in entries.items()}  # a shared key would become an alias
    return yaml.MappingNode(base.tag, list(entries.values()))


class Reader:
    """Follows one page from top to bottom, in an empty directory that is also the home directory.

    As a context manager, it runs the page's remaining blocks on exit.
    """

    def __init__(
        self,
        cluster_lab: Lab,
        page: str,
        directory: str = "",
        enter: Callable[..., list[str]] | None = None,
        addresses: Mapping[str, str] | None = None,
    ) -> None:
        """`enter` turns a command into the command line that runs it. It defaults to `Host.command`.

        `addresses` maps external addresses to ones in the lab, in commands and `add to` blocks. It defaults to `map_example_hosts`.
        """
        self._addresses = addresses or map_example_hosts(cluster_lab)
        self._lab, self._page, self._enter = cluster_lab, page, enter
        self._directory = directory or f"/tmp/{Path(page).stem}"
        self._blocks = parse_blocks(page)
        self._position = 0
        self._last_output = self._join_token = ""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, error_type: type[BaseException] | None, *_: object) -> None:
        if error_type is None:
            self.finish()

    def run_through(self, command: str) -> str:
        """Run the blocks up to and including the next `sh` block that contains `command`, and return that block's output."""
        self._run_until(self._find_block(("sh",), command, self._position) + 1)
        return self._last_output

    def skip_through(self, command: str) -> None:
        self._position = self._find_block(("sh",), command, self._position) + 1

    def finish(self) -> None:
        self._run_until(len(self._blocks))

    def run_block(self, command: str, replacements: Mapping[str, str] | None = None, host: Host | None = None) -> str:
        """Run only the first block that contains `command`. `replacements` maps external addresses to ones in the lab."""
        block = self._blocks[self._find_block(("sh", "bash"), command)]
        script = block.text
        for old, new in (replacements or {}).items():
            assert old in script, f"{self._page}: {old!r} is not in the block:\n{script}"
            script = script.replace(old, new)
        return self._run_commands(replace(block, text=script, argument=host.name if host else block.argument))

    def run(self, script: str, host: Host | None = None, stdin: str = "") -> str:
        """Run a script in the reader's directory, and return its output, including standard error."""
        host = host or self._lab.hosts[0]
        environment = ("env", f"HOME={self._directory}", f"TOKEN={self._join_token}")
        command = (self._enter or host.command)(*environment, "bash", "-euo", "pipefail", "-c", _PROLOGUE + script)
        result = subprocess.run(
            command, input=stdin, capture_output=True, text=True, timeout=BLOCK_TIMEOUT * load_factor(), check=False
        )
        print(f"{textwrap.indent(script.rstrip(), f'{host.name}$ ')}\n{result.stdout}")  # noqa: T201 (pytest shows it on failure)
        assert result.returncode == 0, f"{self._page}: exit code {result.returncode}:\n{result.stdout}{result.stderr}"
        return result.stdout

    def write_file(self, name: str, content: str) -> None:
        self.run(f"cat > {name}", stdin=content)

    def _find_block(self, languages: tuple[str, ...], command: str, start: int = 0) -> int:
        for index, block in enumerate(self._blocks[start:], start):
            if block.language in languages and command in block.text:
                return index
        raise AssertionError(f"{self._page} has no remaining block with {command!r}")

    def _run_until(self, end: int) -> None:
        start, self._position = self._position, end
        for block in self._blocks[start:end]:
            if block.language == "sh":
                self._last_output = self._run_commands(block)
            elif block.language == "yaml" and (name := re.match(r"# (\S+\.ya?ml)\n", block.text)):
                self.write_file(name[1], block.text)
            elif block.language == "yaml" and (name := re.match(r"# add to (\S+)\n", block.text)):
                self._add_to_file(name[1], self._replace_addresses(block.text))

    def _add_to_file(self, name: str, addition: str) -> None:
        merged = _merge_yaml(yaml.compose(self.run(f"cat {name}")), yaml.compose(addition))
        self.write_file(name, yaml.serialize(merged))

    def _replace_addresses(self, text: str) -> str:
        for external, internal in self._addresses.items():
            text = text.replace(external, internal)
        return text

    def _run_commands(self, block: Block) -> str:
        host = self._lab.host(self._replace_addresses(block.argument)) if block.argument else self._lab.hosts[0]
        lines = [line for line in block.text.splitlines(keepends=True) if not line.startswith(_SKIPPED_COMMANDS)]

        output = self.run(self._replace_addresses("".join(lines)), host)
        if token := re.search(r"--token (SWMTKN\S+)", output):
            self._join_token = token[1]
        for sample in map(self._replace_addresses, block.samples):
            assert matches_sample(sample, output), f"{self._page} shows:\n{sample}\nbut the output is:\n{output}"
        return output


@contextmanager
def manual_lab(workers: int, *, form: bool) -> Iterator[ClusterLab]:
    """Start a lab with default settings, in which every host has stand-ins for the manual's images."""
    with lab(managers=1, workers=workers, form=form) as cluster_lab:
        load_stand_in_images(cluster_lab)
        yield cluster_lab


def load_stand_in_images(cluster_lab: Lab) -> None:
    with TemporaryDirectory() as directory:
        for path in _write_stand_in_images(Path(directory)):
            cluster_lab.load(path)


def _write_stand_in_images(directory: Path) -> Iterator[Path]:
    """Write image archives and yield their paths. Busybox ignores SIGTERM as PID 1, so they stop with SIGKILL."""
    httpd = {"Cmd": ["httpd", "-f", "-p", "80", "-h", "/www"], "ExposedPorts": {"80/tcp": {}}}
    sleep = {"Cmd": ["sleep", "infinity"]}
    programs = {
        "pg_dumpall": f"echo '{DATABASE_DUMP}'",
        "pg_isready": "true",
        "pg_dump": "true",
        "pg_restore": "true",
        "pip": "true",
        "python": "echo Python 3.13",
        "gunicorn": "grep '<title>' gallery.py > index.html; exec httpd -f -p 8000",
    }
    scripts = {f"bin/{name}": f"#!/bin/sh\n{script}\n".encode() for name, script in programs.items()}
    website = {"www": None, "www/index.html": f"{WELCOME_PAGE}\n".encode()}
    images = [
        (["nginx:latest", "nginx:1.28"], httpd, website),
        (["nginx:1.29"], {**httpd, "Labels": {"version": "1.29"}}, website),
        (["postgres:17", "python:3.13-slim", "redis:latest"], sleep, scripts),
    ]
    for tags, config, files in images:
        path = directory / tags[0]
        path.write_bytes(archive([busybox_layer(), layer(files)], tags, {**config, "StopSignal": "SIGKILL"}))
        yield path
