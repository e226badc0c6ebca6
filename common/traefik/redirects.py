"""Translates the redirectRegex middleware into routes, which match paths and not regular expressions.

The expression is expanded into the literal paths that it names. Sample URLs at and below each path then go through the real
expression, and the results show which kind of redirect route behaves the same.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Any

from msgspec.structs import replace

from common.model.web import TLS_HTTPS, TLS_OFF, WebRoute
from common.text.regexes import compile_regex
from common.traefik.fields import TraefikLabelFields
from common.traefik.precedence import route_scope, with_scope
from common.traefik.rule import HostPathMatch

_TOKENS = re.compile(r"\\.|\(\?\w+\)|\[(?:\\.|[^]\\])*\]|\(\?(?:P?<\w+>|\w*:)|(?:[*+?]|\{[\d,]+\})\??|.", re.DOTALL)
_WILDCARD = "*"  # in an expanded expression, any text that is not literal
_MAX_EXPANSIONS, _MAX_REGEX_LENGTH = 50, 1000
_SUBPATH, _SUFFIX = "/sample/page?key=value", "sample"


class _RegexRedirect:
    """Evaluates the middleware for URLs of one route."""

    def __init__(self, regex: Any, replacement: str, route: WebRoute) -> None:
        self._regex, self._replacement = regex, replacement
        self._origin = f"{'http' if route.tls == TLS_OFF else 'https'}://{route.host}"

    def location(self, path: str) -> str:
        """Return the URL that Traefik redirects a request for `path` to, or "" if it forwards the request."""
        url = f"{self._origin}{path}"
        if (match := self._regex.search(url)) is None:
            return ""
        groups = {str(number): text for number, text in enumerate((match[0], *match.groups()))} | match.groupdict()
        text = re.sub(r"\$(?:\{(\w+)\}|(\w+))", lambda name: groups.get(name[1] or name[2]) or "", self._replacement)
        target: str = url[: match.start()] + text + url[match.end() :]
        target = f"{self._origin}{target}" if target.startswith("/") else target
        return "" if target == url else target

    def subtree_target(self, path: str) -> str:
        """Return the `redirect` of a route that behaves the same for everything below `path`, or "" if there is none."""
        target, below = self.location(path) or self.location(f"{path}/"), self.location(f"{path}{_SUBPATH}")
        if not (target and below):
            return ""
        if below == target:
            return target if "?" in target or "#" in target else f"{target}#"
        base = below.removesuffix(_SUBPATH).rstrip("/")
        if base != target.rstrip("/") or "?" in base:
            return ""
        if path and base.count("/") == 2:
            return f"{base}/"  # the route has to strip its path
        return target if path else base


def apply_redirect_regex(fields: TraefikLabelFields, route: WebRoute) -> list[WebRoute]:
    """Return the route, followed by a route for each path below it that is redirected. A path with an unsupported redirect is closed.

    Raises ValueError or InvalidArgument for an invalid or overly complex expression.
    """
    expression = fields.get_str("regex")
    if len(expression) > _MAX_REGEX_LENGTH:
        raise ValueError(f"the regex is longer than {_MAX_REGEX_LENGTH} characters")
    redirect = _RegexRedirect(compile_regex(expression), fields.get_str("replacement"), route)
    template = replace(route, strip=False, redirect_permanent=fields.is_enabled("permanent"))
    if route.exact:
        target = redirect.location(route.path)
        return [replace(template, redirect=target) if target else route]
    if redirect.location(f"{route.path}{_SUBPATH}") == f"https://{route.host_path}{_SUBPATH}":
        return [replace(route, tls=TLS_HTTPS)]
    if target := redirect.subtree_target(route.path):
        return [_redirect_subtree(template, target)]
    routes = [route]
    for path, is_literal in dict.fromkeys(_named_paths(expression, route.host)):
        prefix = path.rstrip("/")
        if not route_scope(route).covers(HostPathMatch(route.host, prefix)):
            continue
        is_string_prefix = bool(prefix and redirect.location(f"{prefix}{_SUFFIX}"))
        subtree = with_scope(template, HostPathMatch(route.host, prefix, string_prefix=is_string_prefix))
        if target := redirect.subtree_target(prefix):
            routes.append(_redirect_subtree(subtree, target))
        elif is_literal and not redirect.location(f"{prefix}{_SUBPATH}"):
            if target := redirect.location(path):
                routes.append(replace(template, path=path, exact=True, string_prefix=False, redirect=target))
        else:
            fields.mark_unsupported("regex")
            if prefix != route.path:
                routes.append(replace(subtree, maintenance=True, string_prefix=path == prefix))
    return routes


def _redirect_subtree(route: WebRoute, target: str) -> WebRoute:
    return replace(route, redirect=target, strip=bool(route.path) and target.count("/") == 3 and target.endswith("/"))


def _named_paths(expression: str, host: str) -> Iterator[tuple[str, bool]]:
    """Yield the literal start of each path that the expression could match on `host`, and whether that is the whole path."""
    for url in _expand_alternatives(_TOKENS.findall(expression)[::-1]):
        host_pattern, slash, rest = url.split("://", 1)[-1].partition("/")
        parts = host_pattern.partition(":")[0].split(_WILDCARD)
        if all(part in host for part in parts) and ("://" not in url or host.startswith(parts[0])):
            path = f"/{rest}" if slash else f"/{_WILDCARD}"
            if slash or _WILDCARD in host_pattern[-1:]:
                yield path.partition(_WILDCARD)[0].partition("?")[0], _WILDCARD not in path and "?" not in path
            else:
                yield "/", True


def _expand_alternatives(tokens: list[str]) -> list[str]:
    """Consume reversed tokens up to the end of a group, and return the texts that they match. An unescaped dot stands for itself."""
    finished: list[str] = []
    texts = [""]
    while tokens and (token := tokens.pop()) != ")":
        if token == "|":
            finished, texts = [*finished, *texts], [""]
            continue
        options = _expand_alternatives(tokens) if _opens_group(token) else [_literal_text(token)]
        if tokens and tokens[-1][0] in "*+?{":
            options = ["", *options] if tokens.pop()[0] == "?" else [_WILDCARD]
        texts = [*dict.fromkeys(text + option for text in texts for option in options)]
        if len(finished) + len(texts) > _MAX_EXPANSIONS:
            raise ValueError(f"the regex has more than {_MAX_EXPANSIONS} alternatives")
    return [*finished, *texts]


def _literal_text(token: str) -> str:
    if token in ("^", "$") or token.startswith("("):  # anchors and flags
        return ""
    if token.startswith("[") or (token.startswith("\\") and token[1:].isalnum()):
        return _WILDCARD
    return token[-1]


def _opens_group(token: str) -> bool:
    return token.startswith("(") and not token.endswith(")")
