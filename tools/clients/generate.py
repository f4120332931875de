"""Copies the clients' sources to a folder, and adds the types and the operations from a program's OpenAPI description.

Usage: generate.py PROGRAM FOLDER
"""

import json
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.request import ProxyHandler, build_opener

Schema = dict[str, Any]
NOTICE = "Generated from the OpenAPI description."


@dataclass
class Language:
    """The names of types in one language."""

    plain: dict[str, str]
    # The numbers of more than 32 bits in requests, which the client turns into strings. No float is among them.
    wide: dict[str, str]
    array: str
    choice: str

    def type(self, schema: Schema) -> str:
        if "$ref" in schema:
            return str(schema["$ref"].rpartition("/")[2])
        if "anyOf" in schema:
            first, second = schema["anyOf"]
            return (
                self.type(first)
                if second["type"] == "integer"
                else f"{self.type(first)} | {self.type(second)}"
            )
        if "enum" in schema:
            return self.choice.format(
                (" | " if self is TYPESCRIPT else ", ").join(map(json.dumps, schema["enum"]))
            )
        if schema["type"] == "array":
            return self.array.format(self.type(schema["items"]))
        return self.plain[schema["type"]]


PYTHON = Language(
    {"string": "str", "integer": "int", "boolean": "bool", "object": "dict[str, Any]", "null": "None"},
    {"Amount": "int | str | Decimal", "Time": "int | str | date"}
    | dict.fromkeys(["IdOrName", "Number128"], "int | str | UUID")
    | {"Number64": "int | str"},
    "Sequence[{}]",
    "Literal[{}]",
)
TYPESCRIPT = Language(
    {
        "string": "string",
        "integer": "number",
        "boolean": "boolean",
        "object": "Record<string, unknown>",
        "null": "null",
    },
    {"Amount": "bigint | string", "Time": "bigint | string | Date | TemporalTime"}
    | dict.fromkeys(["IdOrName", "Number128", "Number64"], "bigint | string"),
    "readonly {}[]",
    "{}",
)


def mark_of(reply: Schema, schemas: Schema) -> str:
    """Returns `[]` for a list, or else a member that every such reply has, if there is one."""
    if "$ref" in reply:
        return mark_of(schemas[reply["$ref"].rpartition("/")[2]], schemas)
    return "[]" if reply.get("type") == "array" else str(next(iter(reply.get("required", [])), ""))


class Operation:
    """One method on one path."""

    def __init__(self, path: str, method: str, described: Schema, schemas: Schema) -> None:
        self.name, self.summary = described["operationId"], described["summary"]
        reply, parameters = described["responses"]["200"], described["parameters"]
        self.reply = reply["content"]["application/json"]["schema"]
        self.variable = next((one["name"] for one in parameters if one["in"] == "path"), None)
        self.arguments = {one["name"]: one["schema"] for one in parameters if one["in"] == "path"}
        if "requestBody" in described:
            self.arguments["body"] = described["requestBody"]["content"]["application/json"]["schema"]
        self.query = {
            one["name"]: one["schema"] | {"description": one["description"]}
            for one in parameters
            if one["in"] == "query"
        }
        self.query_type = self.name.title().replace("_", "") + "Query"
        self.has_rows = "headers" in reply
        self.route = {
            "method": method.upper(),
            "path": re.sub(r"\{\w+\}", "{}", path),
            "writes": "504" in described["responses"],
            "presents": "amounts" in self.query,
            "mark": mark_of(self.reply, schemas),
        }

    def methods(self) -> Iterator[tuple[str, str, Schema, str]]:
        """Yields the name of each method, the client's function behind it, its result and its summary."""
        if self.has_rows:
            yield (
                self.name,
                "rows",
                self.reply["items"],
                f"{self.summary} Reads `limit` rows at a time, to the end.",
            )
            return
        yield self.name, "call", self.reply, self.summary
        if "after" in self.query and self.name != "list_changes":
            yield f"{self.name}_pages", "pages", self.reply, f"{self.summary} Yields all pages."


def python_types(schemas: Schema) -> Iterator[str]:
    yield f'"""{NOTICE}"""\n\nfrom collections.abc import Sequence\nfrom datetime import date\nfrom decimal import Decimal'
    yield "from typing import Any, Literal, NotRequired, TypedDict\nfrom uuid import UUID\n"
    for name, schema in schemas.items():
        if "properties" not in schema:
            yield f"{name} = {PYTHON.wide.get(name) or PYTHON.type(schema)}"
            continue
        yield f"\nclass {name}(TypedDict):"
        for field, member in schema["properties"].items():
            own = repr(PYTHON.type(member))
            yield f"    {field}: {own if field in schema['required'] else f'NotRequired[{own}]'}"
            if "description" in member:
                yield f"    {member['description']!r}"
        yield ""


def python_methods(one: Operation, is_async: bool) -> Iterator[str]:
    arguments = "".join(f"{name}: {PYTHON.type(schema)}, " for name, schema in one.arguments.items())
    values = f"Route{tuple(one.route.values())}, {one.variable}, query" + ", body" * ("body" in one.arguments)
    for name, function, reply, summary in one.methods():
        result = PYTHON.type(reply)
        result = result if function == "call" else f"{'Async' * is_async}Iterator[{result}]"
        awaits = is_async and function == "call"
        yield f"    {'async ' * awaits}def {name}(self, {arguments}**query: Unpack[{one.query_type}]) -> {result}:"
        yield f"        {summary!r}\n        return cast({result!r}, {'await ' * awaits}self._{function}({values}))\n"


def python_operations(schemas: Schema, operations: list[Operation]) -> Iterator[str]:
    yield f'"""{NOTICE}"""\n\nfrom collections.abc import AsyncIterator, Iterator, Sequence'
    yield "from typing import Unpack, cast\n\nfrom ._attempts import Route"
    yield f"from ._transport import AsyncTransport, Transport\nfrom .types import {', '.join(schemas)}"
    for is_async in (False, True):
        yield f"\nclass {'Async' * is_async}Operations({'Async' * is_async}Transport):"
        for one in operations:
            yield from python_methods(one, is_async)


def typescript_types(schemas: Schema) -> Iterator[str]:
    yield f'// {NOTICE}\n\nimport type {{ TemporalTime }} from "./values.js";\n'
    for name, schema in schemas.items():
        if "properties" not in schema:
            yield f"export type {name} = {TYPESCRIPT.wide.get(name) or TYPESCRIPT.type(schema)};"
            continue
        yield f"export interface {name} {{"
        for field, member in schema["properties"].items():
            if "description" in member:
                yield f"  /** {member['description']} */"
            yield f"  {field}{'?' * (field not in schema['required'])}: {TYPESCRIPT.type(member)};"
        yield "}"


def typescript_operations(schemas: Schema, operations: list[Operation]) -> Iterator[str]:
    yield f'// {NOTICE}\n\nimport {{ Calls }} from "./calls.js";\nimport type {{ {", ".join(schemas)} }} from "./types.js";\n'
    yield "export class Operations extends Calls {"
    for one in operations:
        arguments = "".join(f"{name}: {TYPESCRIPT.type(schema)}, " for name, schema in one.arguments.items())
        values = f"{json.dumps(one.route)}, {one.variable or 'null'}, query" + ", body" * (
            "body" in one.arguments
        )
        for name, function, reply, summary in one.methods():
            result = f"{'Promise' if function == 'call' else 'AsyncIterable'}<{TYPESCRIPT.type(reply)}>"
            in_camel_case = re.sub("_(.)", lambda found: found[1].upper(), name)
            yield f"  /** {summary} */\n  {in_camel_case}({arguments}query: {one.query_type} = {{}}): {result} {{"
            yield f"    return this.{function}({values});\n  }}"
    yield "}"


def description_of(program: str) -> Any:
    with subprocess.Popen(
        [program, "demo", "--test", "--until-eof"], stdin=subprocess.PIPE, stdout=subprocess.PIPE
    ) as ledger:
        assert ledger.stdout
        url = json.loads(ledger.stdout.readline())["url"]
        return json.load(build_opener(ProxyHandler({})).open(f"{url}/openapi.json"))


def generate(program: str, folder: Path) -> None:
    description = description_of(program)
    version = subprocess.check_output([program, "--version"], text=True).split()[1]
    operations = [
        Operation(path, method, described, description["components"]["schemas"])
        for path, methods in description["paths"].items()
        for method, described in methods.items()
    ]
    schemas = description["components"]["schemas"] | {
        one.query_type: {"properties": one.query, "required": []} for one in operations
    }
    shutil.copytree(Path(__file__).parent, folder, dirs_exist_ok=True)
    for path, lines in {
        "python/quorate/_version.py": [f"__version__ = {version!r}"],
        "python/quorate/types.py": python_types(schemas),
        "python/quorate/_operations.py": python_operations(schemas, operations),
        "typescript/src/types.ts": typescript_types(schemas),
        "typescript/src/operations.ts": typescript_operations(schemas, operations),
    }.items():
        (folder / path).write_text("\n".join(lines) + "\n", encoding="utf-8")


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    generate(sys.argv[1], Path(sys.argv[2]))
