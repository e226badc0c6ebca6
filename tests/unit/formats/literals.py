"""Finds the serialized names that are written as strings in the source: routes, metrics, dict keys, file names and constants.

A finding is a set of names that occur together, such as the keys of one dict or a metric with its labels. It may move to any
other file. Constants are resolved, and `*` stands for a part that is known only at run time.
"""

import ast
import importlib
import inspect
import re
import struct
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any, NamedTuple, is_typeddict

from common.api.metrics import MetricsPage

PACKAGES = ("cli", "common", "manager", "shoal", "worker")
_REPOSITORY = Path(__file__).parents[3]
_UNKNOWN = "*"
_IRRELEVANT_NODES = {ast.Name, ast.Load, ast.Store, ast.Import, ast.ImportFrom, ast.arguments}
_HTTP_METHODS = {"get", "head", "post", "put", "patch", "delete"}
_METRIC_TYPES = {
    MetricsPage.add_gauge.__name__: "gauge",
    MetricsPage.add_gauges.__name__: "gauge",
    MetricsPage.add_multi_label_gauge.__name__: "gauge",
    MetricsPage.add_counters.__name__: "counter",
    MetricsPage.add_histograms.__name__: "histogram",
}
# Variables whose keys another process chooses, with the category of those keys.
_INPUT_MAPPINGS = {"query": "request parameter", "headers": "request parameter", "job": "child process job key"}
_PATH_FUNCTIONS = {"Path", "joinpath", "with_name", "with_suffix", "glob"}
_NAME = re.compile(r"[!-~]{1,100}")  # printable and without spaces, which excludes messages
_WORD = re.compile(r"[\w-]+")
_KEYWORD = re.compile(r"[A-Za-z0-9-]+")  # a value with an underscore is usually the name of a Python attribute
_QUALIFIED_NAME = re.compile(r"(shoal[./_-]|com\.docker\.|/shoal/|SHOAL_|X-[A-Z])[!-~]+")
_VERSION_NUMBER = re.compile(r"\d+\.\d+")
_ROUTE_PARAMETER = re.compile(r"\{\w+(:([^{}]|\{[^{}]*\})*)?\}")


class Literal(NamedTuple):
    names: frozenset[str]
    location: str


class SourceScan:
    """Imports and scans all product modules.

    `literals` holds the findings by category. `decoded_types` holds the classes that are passed to a msgspec decoder.
    """

    def __init__(self) -> None:
        self.literals: defaultdict[str, list[Literal]] = defaultdict(list)
        self.decoded_types: set[type] = set()
        self.modules: list[ModuleType] = []
        files = {
            ".".join(file.relative_to(_REPOSITORY).with_suffix("").parts).removesuffix(".__init__"): file
            for package in PACKAGES
            for file in sorted((_REPOSITORY / package).rglob("*.py"))
        }
        self.module_names = set(files) - set(PACKAGES)
        for name, file in files.items():
            source = file.read_text()
            location = str(file.relative_to(_REPOSITORY))
            if file.stem == "__main__" or '__name__ == "__main__"' in source:
                entry_point = name.removesuffix(".__main__")
                self.literals["entry point"].append(Literal(frozenset([entry_point]), location))
            if file.stem != "__main__":
                self.modules.append(importlib.import_module(name))
                _ModuleScanner(self, self.modules[-1], location).scan(ast.parse(source))
        # A qualified name has one meaning, so the number of places that spell it out does not matter.
        self.literals["qualified name"] = list({one.names: one for one in self.literals["qualified name"]}.values())


class _ModuleScanner:
    def __init__(self, result: SourceScan, module: ModuleType, location: str) -> None:
        self._result = result
        self._globals = {name: value for name, value in vars(module).items() if not name.startswith("__")}
        self._location = location
        self._locals: dict[str, Any] | None = None  # None outside functions
        self._metric_prefix = _UNKNOWN
        self._metrics: list[list[str]] = []
        self._seen: set[tuple[ast.AST, str, frozenset[str]]] = set()

    def scan(self, tree: ast.Module) -> None:
        self._visit(tree)
        for metric_type, name, *labels in self._metrics:
            self._add(tree, "metric", [f"{metric_type}:{self._metric_prefix}{name}", *labels])

    def _add(self, node: ast.AST, category: str, values: Sequence[Any]) -> None:
        names = frozenset(
            value
            for value in values
            if isinstance(value, str)
            and _NAME.fullmatch(value)
            and _WORD.search(value)
            and value.partition(":")[0] not in self._result.module_names
        )
        if names and (node, category, names) not in self._seen:
            self._seen.add((node, category, names))
            self._result.literals[category].append(Literal(frozenset(map(str, names)), self._location))

    def _visit(self, node: ast.AST) -> None:
        match node:
            case ast.Constant(value):
                if isinstance(value, str) and _QUALIFIED_NAME.fullmatch(value):
                    self._add(node, "qualified name", [value])
                return
            case ast.Call():
                self._scan_call(node)
            case ast.FunctionDef() | ast.AsyncFunctionDef():
                if self._locals is not None:
                    self._locals[node.name] = node
                self._visit_function(node, [])
                return
            case ast.For(target, iterable, body) if self._locals is not None:
                items = self._evaluate(iterable)
                for item in items if isinstance(items, tuple) and items else [_UNKNOWN]:
                    self._bind(target, item)
                    for statement in body:
                        self._visit(statement)
                for child in (iterable, *node.orelse):
                    self._visit(child)
                return
            case ast.Assign([target, *_], value) | ast.AnnAssign(target, _, value) if value is not None:
                self._scan_assignment(target, value)
            case ast.Dict():
                self._scan_dict(node)
            case ast.BinOp(_, ast.Div(), right):
                self._scan_path(right)
            case ast.Subscript(container, key) if category := _INPUT_MAPPINGS.get(_last_name(container)):
                self._add(node, category, [self._evaluate(key)])
        for child in ast.iter_child_nodes(node):
            if type(child) not in _IRRELEVANT_NODES:
                self._visit(child)

    def _visit_function(self, node: ast.FunctionDef | ast.AsyncFunctionDef, arguments: Sequence[Any]) -> None:
        outer = self._locals
        parameters = [parameter.arg for parameter in node.args.args]
        inherited = {name: value for name, value in (outer or {}).items() if not isinstance(value, ast.AST)}
        self._locals = inherited | dict.fromkeys(parameters, _UNKNOWN) | dict(zip(parameters, arguments, strict=False))
        for statement in node.body:
            self._visit(statement)
        self._locals = outer

    def _scan_assignment(self, target: ast.expr, value: ast.expr) -> None:
        if isinstance(target, ast.Subscript):
            self._add(target, "dict keys", [self._evaluate(target.slice)])
        elif self._locals is not None:
            self._bind(target, self._evaluate(value))
        elif isinstance(target, ast.Tuple) and isinstance(value, ast.Tuple):
            for item in value.elts:
                self._scan_constant(item)
        elif isinstance(target, ast.Name) and not target.id.startswith("__"):
            self._scan_constant(value)
            if isinstance(layout := self._globals.get(target.id), struct.Struct):
                self._add(value, "constant", [f"struct:{layout.format}"])

    def _scan_constant(self, node: ast.expr) -> None:
        if isinstance(node, ast.Call) and _last_name(node.func) == "field":
            node = next((keyword.value for keyword in node.keywords if keyword.arg == "default"), node)
        if isinstance(node, ast.Constant | ast.JoinedStr):
            value = self._evaluate(node)
            if isinstance(value, bytes):
                self._add(node, "constant", [repr(value).replace(" ", r"\x20")])
            elif isinstance(value, str) and not _VERSION_NUMBER.match(value):
                self._add(node, "constant", [value])

    def _scan_dict(self, node: ast.Dict) -> None:
        names, category = [], "dict keys"
        for key_node, value in zip(node.keys, node.values, strict=True):
            key = self._evaluate(key_node)
            if not isinstance(key, str) or key == _UNKNOWN:
                continue
            names.append(key)
            match value:
                case ast.Constant(str(text)) if text != key and _KEYWORD.fullmatch(text):
                    names.append(f"{key}={text}")
            if self._location.startswith("cli/") and isinstance(value, ast.Tuple):
                category = "--format fields"
        self._add(node, category, names)

    def _scan_path(self, node: ast.expr) -> None:
        if isinstance(path := self._evaluate(node), str):
            for component in path.split("/"):
                self._add(node, "file name", [component])

    def _scan_call(self, node: ast.Call) -> None:
        function, arguments = _last_name(node.func), node.args
        receiver = _last_name(node.func.value) if isinstance(node.func, ast.Attribute) else ""
        callee = self._evaluate(node.func)
        if node.keywords and isinstance(callee, FunctionType) and not self._location.startswith("cli/"):
            self._scan_collected_keywords(node, callee)
        if function in ("decode", "Decoder", "convert"):
            for argument in (*arguments, *(keyword.value for keyword in node.keywords)):
                values = (self._evaluate(child) for child in ast.walk(argument))
                self._result.decoded_types.update(value for value in values if isinstance(value, type))
        elif function == "python_command" and self._evaluate(arguments[0]) == "shoal":
            self._add(node, "entry point", [f"shoal:{self._evaluate(arguments[1])}"])
        elif function == "dict" or is_typeddict(callee):
            self._add(node, "dict keys", [keyword.arg for keyword in node.keywords])
        elif not arguments:
            return
        elif function == "PeerRoute" or (
            receiver in ("web", "router") and function.removeprefix("add_") in {*_HTTP_METHODS, "route"}
        ):
            method = function.removeprefix("add_").removeprefix("Peer").upper()
            values = [self._evaluate(argument) for argument in arguments[:2]]
            method, path = values if method == "ROUTE" else (method, values[0])
            self._add(node, "route", [f"{method}:{_ROUTE_PARAMETER.sub('{}', str(path))}"])
        elif receiver and function in _METRIC_TYPES and len(arguments) >= 3:
            labels = () if function == MetricsPage.add_gauge.__name__ else self._evaluate(arguments[2])
            if (name := self._evaluate(arguments[0])) != _UNKNOWN:
                self._metrics.append(
                    [_METRIC_TYPES[function], name, *([labels] if isinstance(labels, str) else labels)]
                )
        elif callee is MetricsPage:
            if self._metric_prefix == _UNKNOWN:  # a module's metrics belong to the first page that it creates
                self._metric_prefix = self._evaluate(arguments[0])
        elif receiver in _INPUT_MAPPINGS:
            self._add(node, _INPUT_MAPPINGS[receiver], [self._evaluate(arguments[0])])
        elif _last_name(arguments[0]) in ("request", "query") and len(arguments) > 1:
            self._add(node, "request parameter", [self._evaluate(arguments[1])])
        elif function == "setdefault":
            self._add(node, "dict keys", [self._evaluate(arguments[0])])
        elif function in _PATH_FUNCTIONS or (receiver, function) == ("path", "join"):
            for argument in arguments:
                self._scan_path(argument)
        elif isinstance(callee, ast.FunctionDef):  # a nested function
            self._visit_function(callee, [self._evaluate(argument) for argument in arguments])

    def _scan_collected_keywords(self, node: ast.Call, callee: FunctionType) -> None:
        """Records the keyword arguments that a product function receives as a dict, through `**kwargs`."""
        if callee.__module__ in self._result.module_names and (signature := inspect.getfullargspec(callee)).varkw:
            declared = {*signature.args, *signature.kwonlyargs}
            self._add(node, "dict keys", [keyword.arg for keyword in node.keywords if keyword.arg not in declared])

    def _bind(self, target: ast.expr, value: Any) -> None:
        assert self._locals is not None
        if isinstance(target, ast.Name):
            self._locals[target.id] = value
        elif isinstance(target, ast.Tuple):
            matches = isinstance(value, tuple) and len(value) == len(target.elts)
            for position, item in enumerate(target.elts):
                self._bind(item, value[position] if matches else _UNKNOWN)

    def _evaluate(self, node: ast.AST | None) -> Any:
        """Returns the value of an expression as far as it consists of literals and module-level names."""
        match node:
            case ast.Constant(value):
                return value
            case ast.Name(name):
                return self._locals[name] if name in (self._locals or ()) else self._globals.get(name, _UNKNOWN)
            case ast.Attribute(owner, name) if isinstance(module := self._evaluate(owner), ModuleType):
                if module.__name__.partition(".")[0] in PACKAGES and name != "__file__":  # it depends on the checkout
                    return vars(module).get(name, _UNKNOWN)
            case ast.FormattedValue(value):
                return self._evaluate(value)
            case ast.JoinedStr(parts):
                return self._concatenate(parts)
            case ast.BinOp(left, ast.Add(), right):
                return self._concatenate([left, right])
            case ast.Tuple(items):
                return tuple(map(self._evaluate, items))
            case ast.Dict(keys, values):
                return {
                    self._concatenate([key]): self._evaluate(value) for key, value in zip(keys, values, strict=True)
                }
            case ast.Call(ast.Attribute(owner, "items")) if isinstance(mapping := self._evaluate(owner), dict):
                return tuple(mapping.items())
        return _UNKNOWN

    def _concatenate(self, parts: Sequence[ast.AST | None]) -> str:
        text = "".join(value if isinstance(value, str) else _UNKNOWN for value in map(self._evaluate, parts))
        return re.sub(r"\*+", _UNKNOWN, text)


def _last_name(node: ast.expr) -> str:
    return node.attr if isinstance(node, ast.Attribute) else node.id if isinstance(node, ast.Name) else ""


def format_literal(literal: Literal) -> str:
    return f"{' '.join(sorted(literal.names))}  # {literal.location}"


def parse_literal(line: str) -> Literal:
    names, _, location = line.rpartition("  # ")
    return Literal(frozenset(names.split()), location)


def find_missing_literals(
    recorded: Iterable[Literal], current: Iterable[Literal], retired: Iterable[Literal] = ()
) -> Iterator[str]:
    """Yields each recorded literal that has disappeared.

    A literal that is no longer in its file must reappear elsewhere, possibly with more names. Occurrences are counted, so an
    existing dict with the same keys cannot hide a rename.
    """
    before, after = Counter(recorded), Counter(current)
    removed, added = before - after, after - before - Counter(retired)
    removed_by_name, added_by_name = _index_by_name(removed.elements()), _index_by_name(added.elements())
    for literal in removed:
        needed = sum(literal.names <= other.names for other in removed_by_name[min(literal.names)])
        found = sum(literal.names <= other.names for other in added_by_name[min(literal.names)])
        if found < needed:
            lost = [name for name in literal.names if len(added_by_name[name]) < len(removed_by_name[name])]
            yield f"missing: {' '.join(sorted(lost or literal.names))}, recorded as: {format_literal(literal)}"


def _index_by_name(literals: Iterable[Literal]) -> defaultdict[str, list[Literal]]:
    index = defaultdict(list)
    for literal in literals:
        for name in literal.names:
            index[name].append(literal)
    return index
