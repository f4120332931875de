"""Fails if a library has a public path that the last release lacks and the manual does not name.

Usage: public_paths.py RELEASED CURRENT MANUAL

RELEASED and CURRENT are folders with rustdoc's JSON of each library. MANUAL is the folder of the
users' pages. A page names a path by its last two segments in a code span, as in
`Client::changes`. An operation, a status or a figure may also be named as users see it, as in
`get_totals`. The members of a new type or module need no line of their own.
"""

import json
import re
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

Item = dict[str, Any]


class PublicPath(NamedTuple):
    """A path by which another crate can name an item."""

    segments: tuple[str, ...]
    source: str


class Library:
    """The items of one library, as rustdoc describes them."""

    def __init__(self, file: Path) -> None:
        description = json.loads(file.read_text(encoding="utf-8"))
        self.items: dict[str, Item] = description["index"]
        self.root = self.items[str(description["root"])]

    def paths(self) -> Iterator[PublicPath]:
        """Yields every public path, each before those below it."""
        if not is_hidden(self.root):
            yield from self.paths_below(self.root, (self.root["name"],))

    def paths_below(self, parent: Item, prefix: tuple[str, ...]) -> Iterator[PublicPath]:
        for child in self.children(parent):
            item, name = child, child["name"]
            if reexport := child["inner"].get("use"):
                item, name = self.items.get(str(reexport["id"]), child), reexport["name"]
                if is_hidden(item):
                    continue
                if reexport["is_glob"]:
                    yield from self.paths_below(item, prefix)
                    continue
            span = child["span"] or {"filename": "?", "begin": [0]}
            source = f"{span['filename']}:{span['begin'][0]}"
            yield PublicPath((*prefix, name), source)
            yield from self.paths_below(item, (*prefix, name))

    def children(self, parent: Item) -> Iterator[Item]:
        """Yields the visible items, fields, variants and inherent methods of an item."""
        ((kind, inner),) = parent["inner"].items()
        if kind not in ("module", "struct", "enum", "trait"):
            return
        inherit_visibility = inner.get("variants") or (inner["items"] if kind == "trait" else [])
        declare_visibility = list(inner["items"]) if kind == "module" else []
        if kind == "struct" and "plain" in inner["kind"]:
            declare_visibility += inner["kind"]["plain"]["fields"]
        for block in self.known(inner.get("impls", [])):
            if block["inner"]["impl"]["trait"] is None:
                declare_visibility += block["inner"]["impl"]["items"]
        yield from self.known(inherit_visibility)
        yield from (it for it in self.known(declare_visibility) if it["visibility"] == "public")

    def known(self, ids: list[int]) -> list[Item]:
        items = (self.items.get(str(number)) for number in ids)
        return [item for item in items if item and not is_hidden(item)]


def is_hidden(item: Item) -> bool:
    return "doc(hidden)" in json.dumps(item["attrs"])


def additions(released: Path, current: Path) -> Iterator[PublicPath]:
    """Yields the new paths whose parents were released. rkyv's derived types follow their sources."""
    paths = Library(released).paths() if released.exists() else iter(())
    old = {(current.stem,), *(path.segments for path in paths)}
    for path in Library(current).paths():
        is_derived = any(re.fullmatch(r"Archived\w+|\w+Resolver", name) for name in path.segments)
        is_new = path.segments not in old and path.segments[:-1] in old
        if is_new and not (is_derived and current.stem == "rules"):
            yield path


def is_named(path: PublicPath, spans: set[str]) -> bool:
    snake_case = re.sub(r"(?<=[a-z])(?=[A-Z])", "_", path.segments[-1]).lower()
    return "::".join(path.segments[-2:]) in spans or ("_" in snake_case and snake_case in spans)


def main(released: Path, current: Path, manual: Path) -> int:
    pages = (page.read_text(encoding="utf-8") for page in manual.glob("*.md"))
    spans = {span for page in pages for span in re.findall(r"`([^`\n]+)`", page)}
    status = 0
    for file in sorted(current.glob("*.json")):
        for path in additions(released / file.name, file):
            if not is_named(path, spans):
                print(f"{path.source}: {'::'.join(path.segments)} is new", file=sys.stderr)
                status = 1
    if status:
        print("Make these private or #[doc(hidden)], or describe them in the manual.", file=sys.stderr)
    return status


if __name__ == "__main__":
    sys.exit(main(*map(Path, sys.argv[1:])))
