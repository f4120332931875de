"""Prints the results of `costs.py` as Markdown tables."""

import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from cost_timer import Call

GROWTH_MAX = 3


@dataclass
class Cost:
    """The processor time of a call on one ledger, in microseconds. That of a command includes the command's own."""

    first: float
    usual: float
    own: float
    rows: int
    is_stopped: bool


@dataclass
class Result:
    call: Call
    small: Cost
    large: Cost
    # The time that the Python and the TypeScript client take for a route.
    clients: Sequence[float] = ()

    @property
    def growth(self) -> float:
        return self.large.usual / max(self.small.usual, 1)

    @property
    def grows_too_much(self) -> bool:
        return self.growth > GROWTH_MAX and not self.call.get("grows")

    def cells(self) -> list[str]:
        over, mark = "over " * self.large.is_stopped, "**" * self.grows_too_much
        times = [shown(self.small.usual), over + shown(self.large.usual)]
        return [*times, f"{over}{mark}{self.growth:.1f}{mark}", over + shown(self.large.first)]


def title(call: Call) -> str:
    if "command" in call:
        name = "`" + re.split(r" (?=[^a-z-]|--(?!all)|\S*[.:$])", call["command"])[0] + "`"
        return ", ".join([name, *filter(None, [call.get("label")])])
    query = [name for name in call.get("query", {}) if name != "limit"]
    return ", ".join([f"`{call['route']}`", *([call["label"]] if "label" in call else query)])


def shown(micros: float) -> str:
    """Returns a time with two significant digits."""
    micros = float(f"{micros:.2g}")
    size, unit = next(one for one in [(1e6, "s"), (1e3, "ms"), (0, "µs")] if micros >= one[0])
    return f"{micros / (size or 1):g} {unit}"


def print_table(heads: list[str], rows: Iterable[list[str]]) -> None:
    print("|", " | ".join(heads), "|\n|---|" + "---:|" * (len(heads) - 1))
    for cells in rows:
        print("|", " | ".join(cells), "|")
    print()


def print_all(results: list[Result]) -> None:
    for kind, own in [("route", ["Python", "TypeScript"]), ("command", ["in the command"])]:
        print_table(
            [kind, "rows", "small", "large", "ratio", "first on large", "a row", *own],
            (
                [
                    title(one.call),
                    f"{one.large.rows:,}",
                    *one.cells(),
                    *map(shown, [one.large.usual / one.large.rows, *(one.clients or [one.large.own])]),
                ]
                for one in results
                if kind in one.call
            ),
        )


def print_summary(results: list[Result], comparisons: list[list[str]]) -> None:
    """Prints the tables of the manual."""
    chosen = ([one.call["summary"], *one.cells()] for one in results if "summary" in one.call)
    print_table(["call", "small", "large", "ratio", "first on large"], chosen)
    print_table(["comparison", "result"], comparisons)
    bounded = [one for one in results if not one.call.get("grows")]
    beyond = [f"{title(one.call)} ({one.growth:.1f})" for one in bounded if one.grows_too_much]
    print(
        f"Of the {len(bounded)} calls whose answers do not grow with the ledger, {len(bounded) - len(beyond)}",
        f"cost at most {GROWTH_MAX} times as much on the large one.",
        *([f"The others are: {'; '.join(beyond)}."] if beyond else []),
    )
