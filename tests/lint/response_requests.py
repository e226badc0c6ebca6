"""Finds the client's requests to /shoal/v1 whose JSON response has no declared type.

A request is recognized by its path: an expression that contains "shoal/v1", or that uses a constant, variable, parameter or path
function that was given such an expression.
"""

import ast
from collections.abc import Iterator, Mapping

_JSON_REQUESTS = {"get", "post", "post_compressed", "delete"}
_JSON_READS = {"json", "iter_json"}
_OTHER_RECEIVERS = {"web", "content", "upload"}  # they have methods of the same names, but are not clients
_Function = ast.FunctionDef | ast.AsyncFunctionDef


class _Module:
    def __init__(self, path: str, text: str) -> None:
        self.path = path
        self.tree = ast.parse(text)
        self.parents = {child: node for node in ast.walk(self.tree) for child in ast.iter_child_nodes(node)}
        self.nodes = [node for node in self.parents if isinstance(node, ast.stmt | ast.Call)]
        self.functions = {node.name: node for node in self.nodes if isinstance(node, _Function)}
        statements = [node for node in self.nodes if isinstance(node, ast.ImportFrom)]
        self.imported_names = {f"{node.module}.{each.name}" for node in statements for each in node.names}
        self.imports = {node.module for node in statements} | self.imported_names
        self.api_names: set[tuple[ast.AST, str]] = set()  # each with the function or module that binds it

    def scopes(self, node: ast.AST) -> list[ast.AST]:
        """Return the functions that enclose `node`, innermost first, and then the module."""
        scopes: list[ast.AST] = []
        while node := self.parents.get(node):
            if isinstance(node, _Function | ast.Module):
                scopes.append(node)
        return scopes

    def is_api_path(self, expression: ast.AST) -> bool:
        if isinstance(expression, ast.Constant):
            return "shoal/v1" in str(expression.value)
        if isinstance(expression, ast.Name):
            return any((scope, expression.id) in self.api_names for scope in self.scopes(expression))
        if isinstance(expression, ast.Attribute) and (self.tree, expression.attr) in self.api_names:
            return True
        return not _is_request(expression) and any(map(self.is_api_path, ast.iter_child_nodes(expression)))

    def learn_api_names(self, modules: Mapping[str, "_Module"]) -> bool:
        """Follow the paths one step further. Return whether that has found any new name."""
        found = {*self._find_api_names(modules)} - self.api_names
        self.api_names |= found
        return bool(found)

    def _find_api_names(self, modules: Mapping[str, "_Module"]) -> Iterator[tuple[ast.AST, str]]:
        for source in filter(None, map(modules.get, self.imported_names)):  # its paths are used as attributes
            yield from ((self.tree, name) for scope, name in source.api_names if scope is source.tree)

        for node in self.nodes:
            if isinstance(node, ast.ImportFrom) and (source := modules.get(node.module)):
                imported = (each for each in node.names if (source.tree, each.name) in source.api_names)
                yield from ((self.tree, each.asname or each.name) for each in imported)
            elif isinstance(node, ast.Assign) and self.is_api_path(node.value):
                yield from self._list_bound_names(node.targets[0])
            elif isinstance(node, ast.For) and self.is_api_path(node.iter):
                yield from self._list_bound_names(node.target)
            elif isinstance(node, ast.Return) and node.value and self.is_api_path(node.value):
                function = self.scopes(node)[0]
                if function.returns and ast.unparse(function.returns) == "str":
                    yield self.tree, function.name
            elif isinstance(node, ast.Call):
                yield from self._list_api_parameters(node)

    def _list_bound_names(self, target: ast.expr) -> Iterator[tuple[ast.AST, str]]:
        if isinstance(target, ast.Attribute):
            yield self.tree, target.attr
        elif isinstance(target, ast.Name):
            yield self.scopes(target)[0], target.id
        elif isinstance(target, ast.Tuple):
            for item in target.elts:
                yield from self._list_bound_names(item)

    def _list_api_parameters(self, call: ast.Call) -> Iterator[tuple[ast.AST, str]]:
        if not _is_request(call) and (
            function := self.functions.get(_method_name(call) or getattr(call.func, "id", ""))
        ):
            names = [each.arg for each in function.args.args if each.arg != "self"]
            yield from (
                (function, name) for name, value in zip(names, call.args, strict=False) if self.is_api_path(value)
            )

    def find_responses(self) -> Iterator[ast.Call]:
        """Yield the calls that return the decoded JSON of a Shoal endpoint."""
        for node in self.nodes:
            if _is_request(node) and node.func.attr in _JSON_REQUESTS and self.is_api_path(node.args[0]):
                yield node
            elif isinstance(node, ast.With) and any(self._is_api_stream(item.context_expr) for item in node.items):
                yield from (call for call in ast.walk(node) if _method_name(call) in _JSON_READS)

    def _is_api_stream(self, call: ast.expr) -> bool:
        return _is_request(call) and call.func.attr == "stream" and self.is_api_path(call.args[1])

    def is_declared(self, call: ast.Call) -> bool:
        parent = self.parents[call]
        if isinstance(parent, ast.AnnAssign):
            return _is_precise(parent.annotation)
        if isinstance(parent, ast.Return):
            return _is_precise(self.scopes(call)[0].returns)
        if isinstance(parent, ast.Call) and ast.unparse(parent.func) in ("cast", "msgspec.convert"):
            return all(_is_precise(argument) for argument in parent.args if argument is not call)
        if isinstance(parent, ast.Expr | ast.Lambda):
            return True  # the response is unused, or a callback returns it unread
        return self._is_progress_stream(call)

    def _is_progress_stream(self, node: ast.AST) -> bool:
        """Progress messages are in Docker's format."""
        while isinstance(node := self.parents[node], ast.Call):
            if ast.unparse(node.func) == "print_progress_messages":
                return True
        return False


def _method_name(node: ast.AST) -> str:
    return node.func.attr if isinstance(node, ast.Call) and isinstance(node.func, ast.Attribute) else ""


def _is_request(node: ast.AST) -> bool:
    is_candidate = _method_name(node) in {*_JSON_REQUESTS, "stream"} and bool(node.args)
    return is_candidate and getattr(node.func.value, "id", "") not in _OTHER_RECEIVERS


def _is_precise(annotation: ast.expr | None) -> bool:
    return annotation is not None and not any(ast.unparse(node) in ("Any", "Json") for node in ast.walk(annotation))


def find_undeclared_responses(sources: Mapping[str, str]) -> list[str]:
    """Check the source text of each file in cli/. The other `sources` only define paths."""
    modules = {path.removesuffix(".py").replace("/", "."): _Module(path, text) for path, text in sources.items()}
    pending = {*modules}
    while pending:
        changed = {name for name in pending if modules[name].learn_api_names(modules)}
        pending = {name for name, module in modules.items() if name in changed or module.imports & changed}

    return sorted(
        f"{module.path}:{call.lineno}: assign the response to a variable with its type from common/responses"
        for module in modules.values()
        if module.path.startswith("cli/")
        for call in module.find_responses()
        if not module.is_declared(call)
    )
