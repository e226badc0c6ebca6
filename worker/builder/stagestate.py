"""Tracks a stage's image config as instructions are applied, and produces their history lines. Does no I/O.

File changes are handled by worker/builder/copystep.py and worker/builder/runstep.py.
"""

from __future__ import annotations

import json
import posixpath
from collections.abc import Mapping, Sequence
from typing import Any

import msgspec

from common.errors import InvalidArgument
from common.limits import MAX_IMAGE_CONFIG_SIZE
from common.model.container import ContainerConfig
from common.model.shared import HealthConfig
from worker.builder.builtin_args import PROXY_ARGS
from worker.builder.dockerfile import instructions as ins
from worker.builder.dockerfile.expansion import VariableExpander, expand_words
from worker.builder.dockerfile.instructions import Command, Instruction
from worker.engine.spec.merge import DEFAULT_PATH
from worker.engine.spec.validate import parse_signal
from worker.images.config import ImageConfig

DEFAULT_SHELL = ("/bin/sh", "-c")
_EXPOSE_FORMAT_WARNING = "ExposeInvalidFormat: EXPOSE takes only container ports: the host part of {!r} is ignored"

_JSON_ARGS_WARNING = (
    "JSONArgsRecommended: {} is not a valid JSON array and will be run by a shell: use double quotes and commas"
)
_KEY_VALUE_WARNING = "LegacyKeyValueFormat: the value of {0} starts with '=': use {0}=VALUE without spaces"


class BuildStageState:
    """Holds the stage's current image `config` and its ARGs."""

    def __init__(
        self,
        config: ContainerConfig,
        request_args: Mapping[str, str | None],
        global_args: Mapping[str, str],
        escape: str,
    ) -> None:
        self.config = config
        self.escape = escape
        self.args: dict[str, str] = {}  # ARGs that have a value and are not shadowed by a later ENV
        self.warnings: list[str] = []  # from the last instruction
        self._expander = VariableExpander(escape)
        self._request_args = request_args
        self._global_args = global_args
        self._command_set = False
        self.author = ""

    def inherit_from(self, image: ImageConfig, args: Mapping[str, str]) -> None:
        """Start from a base image and the ARGs of the stage that produced it. PATH gets a default if it is unset."""
        self.config, self.author = image.config, image.author
        if "PATH" not in self.environment():
            self._update_config(env=[*self.config.env, DEFAULT_PATH])
        self.args = {name: value for name, value in args.items() if name not in self.environment()}

    def variables(self) -> dict[str, str]:
        """Return the variables in scope. If ENV and ARG both set a name, the later one wins."""
        return self.environment() | self.args

    def environment(self) -> dict[str, str]:
        return dict(item.partition("=")[::2] for item in self.config.env)

    def expand(self, text: str) -> str:
        return self._expander.expand(text, self.variables())

    def shell(self) -> list[str]:
        return list(self.config.shell or DEFAULT_SHELL)

    def command_argv(self, command: Command) -> list[str]:
        if command.shell and (text := command.words[0]).startswith("[") and text.endswith("]"):
            self.warnings = [_JSON_ARGS_WARNING.format(text)]
        return [*self.shell(), *command.words] if command.shell else list(command.words)

    def build_args(self) -> list[str]:
        """Return the ARGs as sorted environment variables for RUN."""
        return [f"{name}={value}" for name, value in sorted(self.args.items())]

    def proxy_env(self) -> list[str]:
        """Return the request's proxy variables in lowercase and uppercase. Every RUN gets them, but no cache key includes them."""
        defined = {name.lower() for name in self.variables()}
        proxies = {
            name: self._request_args.get(name) or self._request_args.get(name.swapcase()) for name in sorted(PROXY_ARGS)
        }
        return [f"{name}={value}" for name, value in proxies.items() if value and name.lower() not in defined]

    def resolve_path(self, text: str) -> str:
        """Resolve a path against the working directory and normalize it. A trailing "/" or "/." is kept as "/"."""
        joined = posixpath.normpath(posixpath.join(self.config.working_dir or "/", text))
        joined = "/" + joined.lstrip("/")
        is_dir = text.endswith(("/", "/.")) or text in (".", "")
        return joined + "/" if is_dir and joined != "/" else joined

    def apply(self, instr: Instruction) -> str:
        """Apply one instruction to the config and return its history line. Raises InvalidArgument."""
        self.warnings = []
        handler = getattr(self, f"_{type(instr).__name__.lower()}")
        text: str = handler(instr)
        if len(msgspec.json.encode(self.config)) > MAX_IMAGE_CONFIG_SIZE:
            raise InvalidArgument(f"image configuration exceeds the limit of {MAX_IMAGE_CONFIG_SIZE >> 20} MB")
        return text

    def _update_config(self, **changes: Any) -> None:
        self.config = msgspec.structs.replace(self.config, **changes)

    def _nop_history(self, text: str) -> str:
        return f"{' '.join(self.shell())} #(nop)  {text}"

    def _arg(self, instr: ins.Arg) -> str:
        declared = []
        for name, default in instr.pairs:
            value = self._request_args.get(name)
            if value is None:
                value = self._global_args.get(name) if default is None else self.expand(default)
            if value is not None:
                self.args[name] = value
            declared.append(name if default is None else f"{name}={default}")
        return self._nop_history(f"ARG {' '.join(declared)}")

    def _env(self, instr: ins.Env) -> str:
        variables = self.variables()  # pairs on the same line do not see each other
        expand = self._expander.expand
        pairs = [(expand(name, variables), expand(value, variables)) for name, value in instr.pairs]
        self.warnings = [_KEY_VALUE_WARNING.format(name) for name, value in instr.pairs if value.startswith("= ")]
        self._update_config(env=[f"{name}={value}" for name, value in {**self.environment(), **dict(pairs)}.items()])
        for name, _ in pairs:
            self.args.pop(name, None)
        return self._nop_history(f"ENV {' '.join(f'{name}={value}' for name, value in pairs)}")

    def _label(self, instr: ins.Label) -> str:
        pairs = [
            (name, value) if instr.literal else (self.expand(name), self.expand(value)) for name, value in instr.pairs
        ]
        self._update_config(labels={**self.config.labels, **dict(pairs)})
        return self._nop_history(f"LABEL {' '.join(f'{name}={value}' for name, value in pairs)}")

    def _workdir(self, instr: ins.Workdir) -> str:
        self._update_config(working_dir=self.resolve_path(self.expand(instr.path)).rstrip("/") or "/")
        return f"{' '.join(self.shell())} #(nop) WORKDIR {self.config.working_dir}"

    def _user(self, instr: ins.User) -> str:
        self._update_config(user=self.expand(instr.user))
        return self._nop_history(f"USER {self.config.user}")

    def _shell(self, instr: ins.Shell) -> str:
        self._update_config(shell=list(instr.words))
        return self._nop_history(f"SHELL [{' '.join(instr.words)}]")

    def _cmd(self, instr: ins.Cmd) -> str:
        argv = self.command_argv(instr.command)
        self._command_set = True
        self._update_config(cmd=argv or None)
        return self._nop_history(f"CMD {_format_argv(argv)}")

    def _entrypoint(self, instr: ins.Entrypoint) -> str:
        argv = self.command_argv(instr.command)
        self._update_config(entrypoint=argv or None)
        if not self._command_set:
            self._update_config(cmd=None)  # the base image's command was meant for its own entrypoint
        return self._nop_history(f"ENTRYPOINT {_format_argv(argv)}")

    def _expose(self, instr: ins.Expose) -> str:
        words = expand_words(instr.ports, self.variables(), self.escape)
        self.warnings = [_EXPOSE_FORMAT_WARNING.format(word) for word in words if ":" in word]
        ports: dict[str, dict[str, Any]] = {port: {} for word in words for port in parse_exposed_ports(word)}
        self._update_config(exposed_ports={**self.config.exposed_ports, **ports})
        return self._nop_history(f"EXPOSE {' '.join(sorted(words))}")

    def _volume(self, instr: ins.Volume) -> str:
        paths = [path for text in instr.paths if (path := self.expand(text))]
        if not paths:
            raise InvalidArgument("VOLUME specified can not be an empty string")
        self._update_config(volumes={**(self.config.volumes or {}), **{path: {} for path in paths}})
        return self._nop_history(f"VOLUME [{' '.join(paths)}]")

    def _stopsignal(self, instr: ins.StopSignal) -> str:
        signal = self.expand(instr.signal)
        parse_signal(signal)
        self._update_config(stop_signal=signal)
        return self._nop_history(f"STOPSIGNAL {self.config.stop_signal}")

    def _healthcheck(self, instr: ins.Healthcheck) -> str:
        if instr.command is None:
            health = HealthConfig(test=["NONE"])
        else:
            kind = "CMD-SHELL" if instr.command.shell else "CMD"
            health = HealthConfig(
                test=[kind, *instr.command.words], interval=instr.interval, timeout=instr.timeout, retries=instr.retries,
                start_period=instr.start_period, start_interval=instr.start_interval,
            )  # fmt: skip
        self._update_config(healthcheck=health)
        return self._nop_history(f"HEALTHCHECK {_format_argv(health.test)}")

    def _onbuild(self, instr: ins.OnBuild) -> str:
        self._update_config(on_build=[*(self.config.on_build or []), instr.trigger])
        return self._nop_history(f"ONBUILD {instr.trigger}")

    def _maintainer(self, instr: ins.Maintainer) -> str:
        self.author = instr.name
        return self._nop_history(f"MAINTAINER {instr.name}")


def parse_exposed_ports(word: str) -> list[str]:
    """Expand "8000-8002/udp" into single ports. For "[address:]8080:80", use the container port. Raises InvalidArgument."""
    numbers, _, protocol = word.lower().rpartition(":")[2].partition("/")
    first, _, last = numbers.partition("-")
    if not first.isdigit() or (last and not last.isdigit()) or protocol not in ("", "tcp", "udp", "sctp"):
        raise InvalidArgument(f"invalid containerPort: {word}: use a format such as 80, 80/udp or 8000-8010")
    if not 0 < int(first) <= int(last or first) < 1 << 16:
        raise InvalidArgument(f"invalid containerPort: {word} is not within 1-65535")
    return [f"{port}/{protocol or 'tcp'}" for port in range(int(first), int(last or first) + 1)]


def _format_argv(argv: Sequence[str]) -> str:
    return "[" + " ".join(json.dumps(arg, ensure_ascii=False) for arg in argv) + "]"
