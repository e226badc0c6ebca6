"""Builds a template's syntax tree from its tokens."""

from __future__ import annotations

from collections.abc import Iterator

from common.template.lexer import TemplateToken, tokenize_template, unquote
from common.template.nodes import (
    Expression,
    Node,
    TemplateBlock,
    TemplateCall,
    TemplateFieldPath,
    TemplateLiteral,
    TemplateLoopControl,
    TemplateOutput,
    TemplatePipeline,
    TemplateText,
)
from common.template.rules import TemplateError, TemplateRules

_BLOCKS = ("if", "with", "range")
_UNSUPPORTED_ACTIONS = ("define", "template", "block")
_END = TemplateToken("end", "")
_CONSTANTS = {"true": True, "false": False, "nil": None}


def parse_template(text: str, rules: TemplateRules) -> tuple[Node, ...]:
    reader = _NodeParser(tokenize_template(text, rules))
    nodes, stop = reader.parse_until(())
    assert not stop
    return nodes


class _NodeParser:
    def __init__(self, parts: Iterator[tuple[str, list[TemplateToken] | None]]) -> None:
        self._parts = parts

    def parse_until(self, stops: tuple[str, ...]) -> tuple[tuple[Node, ...], list[TemplateToken]]:
        """Return the nodes up to an action that starts with one of `stops`, and that action's tokens."""
        nodes: list[Node] = []
        for literal, tokens in self._parts:
            if literal:
                nodes.append(TemplateText(literal))
            if not tokens:
                continue
            word = tokens[0].text if tokens[0].kind == "word" else ""
            if word in stops:
                return tuple(nodes), tokens
            nodes.append(self._node(word, tokens))
        if stops:
            raise TemplateError("unexpected EOF: missing {{end}}")
        return tuple(nodes), []

    def _node(self, word: str, tokens: list[TemplateToken]) -> Node:
        if word in _BLOCKS:
            return self._block(word, tokens[1:])
        if word in ("break", "continue"):
            return TemplateLoopControl(word)
        if word in ("end", "else"):
            raise TemplateError(f"unexpected {{{{{word}}}}}")
        if word in _UNSUPPORTED_ACTIONS:
            raise TemplateError(f"{{{{{word}}}}} is not supported")
        return TemplateOutput(_pipeline(tokens))

    def _block(self, kind: str, tokens: list[TemplateToken]) -> TemplateBlock:
        pipe = _pipeline(tokens)
        body, stop = self.parse_until(("else", "end"))
        otherwise: tuple[Node, ...] = ()
        if stop[0].text == "else":
            if len(stop) > 1 and stop[1].text in ("if", "with"):
                otherwise = (self._block(stop[1].text, stop[2:]),)
            else:
                otherwise, _ = self.parse_until(("end",))
        return TemplateBlock(kind, pipe, body, otherwise)


def _pipeline(tokens: list[TemplateToken]) -> TemplatePipeline:
    reader = _PipelineParser(tokens)
    pipe = reader.pipe()
    if reader.next != _END:
        raise TemplateError(f"unexpected {reader.next.text!r}")
    return pipe


class _PipelineParser:
    def __init__(self, tokens: list[TemplateToken]) -> None:
        self._tokens = [*tokens, _END]
        self._position = 0

    @property
    def next(self) -> TemplateToken:
        return self._tokens[self._position]

    def pipe(self) -> TemplatePipeline:
        names, assigns = self._declaration()
        steps = [self._step()]
        while self._accept("|"):
            steps.append(self._step())
        return TemplatePipeline(tuple(steps), names, assigns)

    def _declaration(self) -> tuple[tuple[str, ...], bool]:
        """Parse a leading `$a :=`, `$a, $b :=` or `$a =`."""
        head = self._tokens[self._position : self._position + 4]
        kinds = " ".join(token.text if token.text == "," else token.kind for token in head)
        for form in ("variable assign", "variable , variable assign"):
            if kinds.startswith(form):
                length = form.count(" ")
                self._position += length + 1
                return tuple(token.text for token in head[:length:2]), head[length].text == "="
        return (), False

    def _step(self) -> Expression:
        first = self._operand()
        arguments = []
        while self.next != _END and (self.next.kind != "mark" or self.next.text == "("):
            arguments.append(self._operand())
        if isinstance(first, TemplateCall):
            return first._replace(arguments=tuple(arguments))
        if not arguments:
            return first
        if isinstance(first, TemplateFieldPath) and first.fields:
            return TemplateCall(first, tuple(arguments))
        raise TemplateError("only functions take arguments")

    def _operand(self) -> Expression:
        token = self.next
        if token == _END:
            raise TemplateError("missing value in action")
        self._position += 1
        if token.kind in ("string", "raw", "char"):
            return TemplateLiteral(unquote(token))
        if token.kind == "number":
            return TemplateLiteral(_number(token.text))
        if token.kind == "word":
            return TemplateLiteral(_CONSTANTS[token.text]) if token.text in _CONSTANTS else TemplateCall(token.text, ())
        if token.text == "(":
            return self._parenthesis()
        if token.kind in ("dot", "field", "variable"):
            start = token.text if token.kind == "variable" else "."
            return TemplateFieldPath(start, ((token.text[1:],) if token.kind == "field" else ()) + self._fields())
        raise TemplateError(f"unexpected {token.text!r}")

    def _parenthesis(self) -> Expression:
        inner = self.pipe()
        if not self._accept(")"):
            raise TemplateError("missing closing ')'")
        fields = self._fields()
        return TemplateFieldPath(inner, fields) if fields else inner

    def _fields(self) -> tuple[str, ...]:
        names = []
        while self.next.kind == "field" and not self.next.spaced:
            names.append(self.next.text[1:])
            self._position += 1
        return tuple(names)

    def _accept(self, mark: str) -> bool:
        if self.next.kind != "mark" or self.next.text != mark:
            return False
        self._position += 1
        return True


def _number(text: str) -> float:
    """Parse a number. Literals too long for Go's 64-bit integers become floats."""
    return float(text) if len(text) > 19 or any(mark in text for mark in ".eE") else int(text)
