"""The mutants that cargo-mutants generates for the functions of selection.toml."""

import json
import re
import subprocess
import sys
import zlib
from collections import Counter
from dataclasses import dataclass, field
from fnmatch import fnmatchcase


@dataclass(eq=False)
class Function:
    area: str
    file: str
    name: str
    # Positions in the text of the file. The body is without its braces.
    start: int
    body: slice
    mutants: list = field(default_factory=list)

    @property
    def id(self):
        return zlib.crc32(f"{self.file} {self.name}".encode())


@dataclass(eq=False)
class Mutant:
    function: Function
    # Without a line number, so that it outlasts changes elsewhere. The second such change in a function ends in " #2".
    name: str
    line: int
    # The body of the function with the change.
    body: str

    @property
    def id(self):
        return zlib.crc32(self.name.encode())


def select(config, sources, tree):
    """Returns the selected functions. Exits if a pattern matches no function that has mutants."""
    listed = generate(sources, tree, [file for files in config["areas"].values() for file in files])
    functions, unmatched = [], []
    for area, files in config["areas"].items():
        for file, patterns in files.items():
            for pattern in patterns:
                keys = [key for key in listed if fnmatchcase(key[0], file) and matches(key[1], pattern)]
                if not keys:
                    unmatched.append(f"selection.toml: {pattern} matches nothing new in {file}")
                for key in keys:
                    functions.append(read(area, *key, listed.pop(key), sources[key[0]].decode(), config["values"]))
    if unmatched:
        sys.exit("\n".join(unmatched))
    ids = [mutant.id for function in functions for mutant in function.mutants]
    assert len(ids) == len(set(ids)), "two mutants have the same id"
    return functions


def matches(name, pattern):
    return fnmatchcase(name, pattern) or fnmatchcase(name, f"*::{pattern}")


def generate(sources, tree, files):
    """The entries of `cargo mutants --list`, by file and function."""
    # cargo-mutants passes over functions named `new`. Another name of the same length keeps all positions.
    tree.write({file: text.replace(b"fn new(", b"fn NEW(") for file, text in sources.items()})
    command = ["cargo-mutants", "mutants", "--list", "--json", "-p", "rocketmq-transport", "-p", "rocketmq-client"]
    command += [f"--file={file}" for file in files]
    output = subprocess.check_output(command, cwd=tree.path, text=True)
    listed = {}
    for entry in json.loads(re.sub(r"::NEW\b", "::new", output)):
        if entry["function"]:
            listed.setdefault((entry["file"], entry["function"]["function_name"]), []).append(entry)
    return listed


def read(area, file, name, entries, text, values):
    line_starts = [0] + [match.end() for match in re.finditer("\n", text)]

    def positions(span):
        return [line_starts[span[end]["line"] - 1] + span[end]["column"] - 1 for end in ("start", "end")]

    start, end = positions(entries[0]["function"]["span"])
    signature = re.compile(r"^[ a-z()]*\bfn [^{]*\{", re.MULTILINE).search(text, text.rfind("\n", 0, start) + 1)
    function = Function(area, file, name, signature.start(), slice(signature.end(), end - 1))
    seen = Counter()
    for entry in entries:
        start, end = positions(entry["span"])
        assert function.body.start <= start <= end <= function.body.stop, f"outside of its function: {entry['name']}"
        for change, replacement in replacements(entry, values):
            seen[change] += 1
            number = f" #{seen[change]}" if seen[change] > 1 else ""
            body = f"{text[function.body.start : start]} {replacement} {text[end : function.body.stop]}"
            function.mutants.append(Mutant(function, f"{file}: {change}{number}", entry["span"]["start"]["line"], body))
    return function


def replacements(entry, values):
    """The description and text of a change. For a result with listed values, there is one for each instead of the default."""
    change, replacement, default = entry["name"].split(": ", 1)[1], entry["replacement"], "Default::default()"
    result = entry["function"]["return_type"].removeprefix("-> ").removeprefix("Option<").removesuffix(">")
    if default not in replacement or result not in values:
        return [(change, replacement)]
    variants = [f"{result}::{variant}" for variant in values[result]]
    return [(change.replace(default, variant), replacement.replace(default, variant)) for variant in variants]
