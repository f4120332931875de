"""Generates the Python package `quorate_client` in the given folder, from a node's description."""

import subprocess
import sys
from pathlib import Path

from cluster import running

with running() as cluster:
    description, package = cluster.folder / "openapi.json", Path(sys.argv[1]) / "quorate_client"
    description.write_text(cluster.http.get("/openapi.json").text)
    package.parent.mkdir(exist_ok=True)
    flags = [f"--path={description}", f"--output-path={package}", "--meta=none", "--overwrite"]
    subprocess.run(["openapi-python-client", "generate", "--fail-on-warning", *flags], check=True)
