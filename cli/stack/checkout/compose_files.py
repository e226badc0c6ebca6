"""Finds the settings that come from a compose file, by merging the project again with another version of that file."""

from __future__ import annotations

import json
import os
from contextlib import suppress
from functools import cached_property

from cli.stack.checkout.files import VersionedFile
from cli.stack.checkout.settings import Setting, flatten_project
from common.compose.spelling import with_current_names
from common.compose.variables import PROJECT_TEMPLATE, digest_text
from common.composefile.document import YamlDocument, parse_yaml_documents
from common.composefile.load import MergedComposeFiles, load_compose
from common.composefile.reader import ProjectFileReader
from common.errors import InvalidArgument
from common.fs.textfiles import decode_text

_EMPTY_FILE = b"services: {}"
Digests = dict[Setting, str]


class _SubstitutingReader(ProjectFileReader):
    def __init__(self, reader: ProjectFileReader, path: str, content: bytes) -> None:
        super().__init__()
        self._reader = reader
        self._path = os.path.realpath(path)
        self._content = content

    def read_documents(self, *paths: str) -> list[YamlDocument]:
        documents = []
        for path in paths:
            if os.path.realpath(path) == self._path:
                parsed = parse_yaml_documents(decode_text(self._content), path)
                # A committed version may still have old spellings.
                documents += [each._replace(content=with_current_names(each.content)) for each in parsed]
            else:
                documents += self._reader.read_documents(path)
        return documents


class ComposeSettings:
    """Digests the settings as they are written, so that neither variables nor flags such as --scale count as edits."""

    def __init__(self, compose: MergedComposeFiles) -> None:
        self._compose = compose
        self._versions: dict[tuple[str, bytes], Digests] = {}

    @cached_property
    def current(self) -> Digests:
        return self._load(self._compose.reader)

    def with_version(self, file: VersionedFile, content: bytes) -> Digests:
        """Return the settings if the file had this content, or {} if that is no valid project."""
        key = (file.path, content)
        if key not in self._versions:
            self._versions[key] = self._load(_SubstitutingReader(self._compose.reader, file.path, content))
        return self._versions[key]

    def find_supplied(self, file: VersionedFile) -> Digests:
        """Return the settings that would differ without the file, with the digests that they would have."""
        return self._find_differences(self.with_version(file, _EMPTY_FILE))

    def find_edits(self, file: VersionedFile) -> Digests:
        """Return the settings that come from uncommitted changes to the file, with their committed digests."""
        if not file.is_edited:
            return {}
        if file.committed is None:
            return self.find_supplied(file)
        committed = self.with_version(file, file.committed)
        return self._find_differences(committed) if committed else {}

    def _find_differences(self, other: Digests) -> Digests:
        differences = {}
        for setting in self.current | other:
            is_added_service = setting.owner == PROJECT_TEMPLATE and setting.service and setting in self.current
            if self.current.get(setting) != other.get(setting) and not is_added_service:
                differences[setting] = other.get(setting, "")
        return differences

    def _load(self, reader: ProjectFileReader) -> Digests:
        compose = self._compose
        for interpolates in (False, True):  # merging can need a value, as for the path of an `include`
            with suppress(InvalidArgument, ValueError):
                merged = load_compose(
                    compose.paths,
                    compose.env,
                    variables=interpolates,
                    compose_mode=True,
                    directory=compose.directory,
                    reader=reader,
                )
                return _digest_settings(merged)
        return {}


def _digest_settings(compose: MergedComposeFiles) -> Digests:
    objects = flatten_project(compose.sections, compose.extension)
    for name in compose["services"]:  # a service that an edit removes has no template to record that in
        objects[PROJECT_TEMPLATE][f"services.{name}"] = True
    return {
        Setting(owner, key): digest_text(json.dumps(value, default=str))
        for owner, values in objects.items()
        for key, value in values.items()
    }
