"""Tests that YAML syntax errors describe the user's mistake instead of what the parser expected."""

import pytest

from common.composefile.document import YamlSyntaxError, parse_yaml_documents

HEAD = "services:\n  web:\n    image: nginx\n"
PORTS = "    ports:\n      - 80:80\n"


@pytest.mark.parametrize(
    ("text", "message"),
    [
        (HEAD + "   ports:\n", "line 4: inconsistent indentation: this line has 3 spaces, but line 3 has 4"),
        (HEAD + "      ports:\n", "line 4: inconsistent indentation: this line has 6 spaces, but line 3 has 4"),
        (HEAD + " db:\n    image: x\n", "line 4: inconsistent indentation: this line has 1 space, but line 2 has 2"),
        (HEAD + "\n# why\n   ports:\n", "line 6: inconsistent indentation: this line has 3 spaces, but line 3 has 4"),
        (HEAD + "    command: echo note: hello\n", "line 4: a value that contains ': ' must be quoted"),
        (HEAD + '    user: "a" b\n', "line 4: unexpected text after the closing quote"),
        (HEAD + "    command: [a, b\n" + PORTS, "line 4: missing comma or closing ]"),
        (HEAD + "    command: *.txt\n", "line 4: a value that starts with * must be quoted"),
        (HEAD + "    user: @me\n", "line 4: a value that starts with @ must be quoted"),
        (HEAD + '    volumes:\n      - "C:\\data:/data"\n', "line 5: unknown escape sequence in a double-quoted string"),
        (HEAD + "    environment:\n      A: b\n      - C=d\n", "line 6: list items are mixed with mapping keys"),
        (HEAD + "<<<<<<< HEAD\n    user: a\n=======\n", "line 4: unresolved git merge conflict"),
        ("services:\n  web:\n    image:nginx\n" + PORTS, "line 3: missing space after the colon: use 'image: nginx'"),
        ("services:\n  web\n    image: nginx\n", "line 2: missing colon: use 'web:'"),
        ("services:\n  web:\n    image nginx\n" + PORTS, "line 3: missing colon: use 'image: nginx'"),
        ('services:\n  web:\n    image: "nginx\n' + PORTS, "line 3: unterminated quote"),
        ('services:\n  web:\n    image: "nginx\n    ports:\n      - "80:80"\n', "line 3: unterminated quote"),
        (HEAD + "    ports:\n      - '80:80\n      - '81:81'\n", "line 5: unterminated quote"),
    ],
)  # fmt: skip
def test_error_describes_mistake_and_line_number(text: str, message: str) -> None:
    with pytest.raises(YamlSyntaxError) as caught:
        parse_yaml_documents(text, "f")
    assert caught.value.message.startswith(f"f, {message}")


def test_excerpt_shows_truncated_line_with_preceding_line() -> None:
    with pytest.raises(YamlSyntaxError) as caught:
        parse_yaml_documents(HEAD + "   ports: " + "x" * 200, "f")
    before, line = caught.value.excerpt.splitlines()
    assert before == "    3 |     image: nginx"
    assert line.startswith("    4 |    ports: xxx")
    assert len(line) <= 80
