"""Decodes internationalized domain names for display, such as xn--bcher-kva.example to bücher.example.

To prevent homograph attacks, a label stays in Punycode if it mixes scripts or consists entirely of Latin lookalikes.
"""

from __future__ import annotations

import unicodedata

_PUNYCODE_PREFIX = "xn--"
_EXTRA_LATIN_LETTERS = "ßæøœđłþðŋ"  # allowed in addition to ASCII letters with diacritics
_COMPATIBLE_SCRIPTS = ({"CJK", "HIRAGANA", "KATAKANA"}, {"CJK", "HANGUL"}, {"CJK", "BOPOMOFO"})
_LATIN_LOOKALIKES = frozenset("авекмнорстухьіјѕһԁԛԝӏгпѡѵҽαβγεηικνορτυχωϲ")  # Cyrillic and Greek


def display_hostname(name: str) -> str:
    return ".".join(map(_decode_label, name.split("."))) if _PUNYCODE_PREFIX in name else name


def _decode_label(label: str) -> str:
    if not label.startswith(_PUNYCODE_PREFIX):
        return label
    encoded = label.removeprefix(_PUNYCODE_PREFIX).encode()
    try:
        text = encoded.decode("punycode")
    except UnicodeError:
        return label
    is_canonical = text.encode("punycode") == encoded and unicodedata.normalize("NFKC", text).lower() == text
    return text if is_canonical and _is_unambiguous(text) else label


def _is_unambiguous(text: str) -> bool:
    """Return whether the label cannot be confused with another name."""
    letters = [char for char in text if char != "-" and not (char.isascii() and char.isdigit())]
    if not all(unicodedata.category(char) in ("Ll", "Lo", "Lm", "Mn", "Mc") for char in letters):
        return False
    scripts = {unicodedata.name(char, "").split(" ")[0] for char in letters if not unicodedata.combining(char)}
    if scripts == {"LATIN"}:
        return all(char in _EXTRA_LATIN_LETTERS or unicodedata.normalize("NFD", char)[0].isascii() for char in letters)
    return (
        len(scripts) == 1 or any(scripts <= group for group in _COMPATIBLE_SCRIPTS)
    ) and not _LATIN_LOOKALIKES.issuperset(letters)
