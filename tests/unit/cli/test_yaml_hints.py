"""Tests that YAML syntax errors describe the user's mistake instead of what the parser expected."""

import pytest

from common.composefile.document import YamlSyntaxError, parse_documents

HEAD = "services:\n  web:\n    image: nginx\n"
PORTS = "    ports:\n      - 80:80\n"


@pytest.mark.parametrize(
    ("text", "sentence"),
    [
        (HEAD + "   ports:\n", "line 4: indented by 3 spaces, line 3 by 4"),
        (HEAD + "      ports:\n", "line 4: indented by 6 spaces, line 3 by 4"),
        (HEAD + " db:\n    image: x\n", "line 4: indented by 1 space, line 2 by 2"),
        (HEAD + "\n# why\n   ports:\n", "line 6: indented by 3 spaces, line 3 by 4"),
        (HEAD + "    command: echo note: hello\n", "line 4: the value has a ': ' in it: put quotes around"),
        (HEAD + '    user: "a" b\n', "line 4: there is text behind the closing quote"),
        (HEAD + "    command: [a, b\n" + PORTS, "line 4: a comma is missing, or the closing ]"),
        (HEAD + "    command: *.txt\n", "line 4: put quotes around a text that begins with *"),
        (HEAD + "    user: @me\n", "line 4: put quotes around a text that begins with @"),
        (HEAD + '    volumes:\n      - "C:\\data:/data"\n', "line 5: between double quotes \\ begins"),
        (HEAD + "    environment:\n      A: b\n      - C=d\n", "line 6: either all lines begin with a dash, or none"),
        (HEAD + "<<<<<<< HEAD\n    user: a\n=======\n", "line 4: git left a conflict here"),
        ("services:\n  web:\n    image:nginx\n" + PORTS, "line 3: a space is missing behind the colon: write 'image: nginx'"),
        ("services:\n  web\n    image: nginx\n", "line 2: there is no colon: write 'web:'"),
        ("services:\n  web:\n    image nginx\n" + PORTS, "line 3: there is no colon: write 'image: nginx'"),
        ('services:\n  web:\n    image: "nginx\n' + PORTS, "line 3: the quote is not closed"),
        ('services:\n  web:\n    image: "nginx\n    ports:\n      - "80:80"\n', "line 3: the quote is not closed"),
        (HEAD + "    ports:\n      - '80:80\n      - '81:81'\n", "line 5: the quote is not closed"),
    ],
)  # fmt: skip
def test_error_describes_mistake_and_line_number(text: str, sentence: str) -> None:
    with pytest.raises(YamlSyntaxError) as caught:
        parse_documents(text, "f")
    assert caught.value.message.startswith(f"f, {sentence}")


def test_excerpt_shows_truncated_line_with_preceding_line() -> None:
    with pytest.raises(YamlSyntaxError) as caught:
        parse_documents(HEAD + "   ports: " + "x" * 200, "f")
    before, line = caught.value.excerpt.splitlines()
    assert before == "    3 |     image: nginx"
    assert line.startswith("    4 |    ports: xxx")
    assert len(line) <= 80
