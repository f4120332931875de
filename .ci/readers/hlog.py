#!/usr/bin/env python3
"""Reads Quorate's histograms with HdrHistogram's own libraries, and compares them with a run's report.

usage: hlog.py REPORT.json RUN.hlog [OTHER.hlog ...]

- Python's reader is the package `hdrhistogram`. Java's reader is used if Java and its jar file are
  installed (Debian: libhdrhistogram-java, or the variable HDRHISTOGRAM_JAR). Otherwise it is reported as skipped.
- For the run's log and the histograms in the report, the count, the value of rank ceil(0.99 n) and the maximum
  must equal those of the report, to the nanosecond. The rank is given explicitly, because the libraries round
  0.99 n in different ways.
- The other logs, which come from a running cluster, must have as many writes in their groups as in total.
"""

import json
import math
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable
from pathlib import Path

from hdrh.histogram import HdrHistogram  # type: ignore[import-untyped]
from hdrh.log import HistogramLogReader  # type: ignore[import-untyped]

# The count, the 99th percentile and the maximum of each tag.
Figures = dict[str, tuple[int, ...]]

ARCHIVES = [
    os.environ.get("HDRHISTOGRAM_JAR", ""),
    "/usr/share/java/hdrhistogram.jar",
    "/usr/share/java/HdrHistogram.jar",
]
ARCHIVE = next((path for path in ARCHIVES if Path(path).is_file()), None)
HOUR_NS = 3600 * 10**9


def python_reads(log: str) -> Figures:
    sums: dict[str, HdrHistogram] = {}
    reader = HistogramLogReader(log, HdrHistogram(1, HOUR_NS, 3))
    while (interval := reader.get_next_interval_histogram()) is not None:
        first = sums.setdefault(interval.get_tag(), interval)
        if first is not interval:
            first.add(interval)
    read: Figures = {}
    for tag, histogram in sums.items():
        count = histogram.get_total_count()
        if count > 0:
            rank = 100.0 * math.ceil(0.99 * count) / count
            read[tag] = (count, histogram.get_value_at_percentile(rank), histogram.get_max_value())
    return read


def java_reads(log: str) -> Figures:
    command = ["java", "-cp", str(ARCHIVE), str(Path(__file__).with_name("Hlog.java")), log]
    lines = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines()
    return {tag: tuple(map(int, numbers)) for tag, *numbers in map(str.split, lines)}


def faults_of(reads: Callable[[str], Figures], path: str, log: str, others: list[str]) -> list[str]:
    report = json.loads(Path(path).read_text())
    summaries = {**report["latency"]["stages"], "client.e2e": report["latency"]["client_e2e"]}
    expected = {tag: (one["count"], one["p99_ns"], one["max_ns"]) for tag, one in summaries.items()}
    faults = ["the report has fewer than five histograms"] * (len(expected) < 5)
    read = reads(log)
    faults += [
        f"{tag}: {read.get(tag)}, not {ours}" for tag, ours in expected.items() if read.get(tag) != ours
    ]
    with tempfile.NamedTemporaryFile("w") as file:
        # A histogram of the report has the same encoding as one in a line of a log.
        print(
            f"Tag=client.e2e,0.000,1.000,0.000,{report['details']['histograms']['client.e2e']}",
            file=file,
            flush=True,
        )
        if (found := reads(file.name).get("client.e2e")) != expected["client.e2e"]:
            faults.append(f"the report's own histogram: {found}, not {expected['client.e2e']}")
    for other in others:
        read = reads(other)
        in_groups = sum(figures[0] for tag, figures in read.items() if tag.startswith("server.e2e/group="))
        if in_groups != read["server.e2e"][0]:
            faults.append(f"{other}: the groups have {in_groups} writes, not {read['server.e2e'][0]}")
    return faults


def main() -> int:
    report, log, *others = sys.argv[1:]
    readers = {"Python": python_reads}
    if ARCHIVE and shutil.which("java"):
        readers["Java"] = java_reads
    else:
        print("Java's reader: SKIPPED, because Java or HdrHistogram's archive is missing")
    faults = {name: faults_of(reads, report, log, others) for name, reads in readers.items()}
    for name, found in faults.items():
        print(f"{name}'s reader:", "; ".join(found) or "all histograms agree")
    return int(any(faults.values()))


if __name__ == "__main__":
    sys.exit(main())
