"""Prints the licences of the libraries in the program, which must accompany every copy of it."""

import json
import re
import subprocess
from collections import defaultdict
from pathlib import Path


def cargo(*arguments: str) -> str:
    return subprocess.check_output(["cargo", *arguments, "--locked", "--quiet"], encoding="utf-8")


tree = cargo("tree", "--package=quorate", "--edges=normal,no-proc-macro", "--prefix=none")
used = set(re.findall(r"^(\S+) v(\S+)", tree, re.MULTILINE))
users: dict[str, list[str]] = defaultdict(list)
users[Path("engine/admin/assets/land.LICENSE").read_text("utf-8")].append("the map of the console")
print(
    "The program contains Rust's standard library (MIT OR Apache-2.0), and these libraries from https://crates.io:\n"
)
for package in json.loads(cargo("metadata", "--format-version=1"))["packages"]:
    if package["source"] and (package["name"], package["version"]) in used:
        print(
            f"{package['name']} {package['version']}: {package['license']}, by {', '.join(package['authors']) or package['repository']}"
        )
        for path in sorted(Path(package["manifest_path"]).parent.rglob("*")):
            if re.match("licen[cs]e|notice|copyright|copying", path.name.lower()) and path.is_file():
                users[path.read_text("utf-8", "replace").strip()].append(package["name"])
        if not any(package["name"] in names for names in users.values()):
            # The crate was published without its licence's text. Its authors are named above.
            assert "MIT" in package["license"], f"{package['name']} has no licence text"
            users["".join(Path("LICENSE-MIT").read_text("utf-8").partition("Permission")[1:])].append(
                package["name"]
            )
for text, names in users.items():
    print(f"\n==== {', '.join(names)}\n\n{text}")
