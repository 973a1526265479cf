"""Compiles all mutants into one copy of the workspace ("mutant schemata"), since a build for each would take hours.

A selected function begins with `if crate::mutant() == ID { return { CHANGED BODY }; }` for each of its mutants.
"""

import json
import os
import subprocess
import sys

# Appended to both crates. Without a mutant, each selected function reports its first call.
SWITCH = b"""
fn mutant() -> u32 {
    static ID: std::sync::OnceLock<u32> = std::sync::OnceLock::new();
    *ID.get_or_init(|| std::env::var("MUTANT").map_or(0, |id| id.parse().unwrap()))
}
fn reached(once: &std::sync::Once, line: &str) {
    if mutant() == 0 {
        once.call_once(|| std::io::Write::write_all(&mut std::io::stderr(), line.as_bytes()).unwrap());
    }
}
"""
REACHED = '{ static ONCE: std::sync::Once = std::sync::Once::new(); crate::reached(&ONCE, "<reached %d>"); }\n'


class Tree:
    """A copy of the workspace."""

    def __init__(self, path):
        self.path = path

    def write(self, files):
        """Makes `files` its content. Unchanged ones keep their times, so that cargo does not compile them again."""
        for path in list(self.path.rglob("*")):
            if path.is_file() and str(path.relative_to(self.path)) not in files:
                path.unlink()
        for file, content in files.items():
            path = self.path / file
            if not path.exists() or path.read_bytes() != content:
                path.parent.mkdir(parents=True, exist_ok=True)
                path.write_bytes(content)


def build(sources, functions, tree, programs, unviable):
    """Returns cargo's artifacts by name. Adds the mutants that do not compile to `unviable`, by name and with their errors."""
    command = ["cargo", "test", "--no-run", "--locked", "--workspace", "--all-features", "--message-format=json", "--lib"]
    command += [f"--test={name}" for name in programs if not name.startswith("rocketmq_")]
    env = os.environ | {"CARGO_TARGET_DIR": str(tree.path.with_name("build")), "CARGO_INCREMENTAL": "1"}
    while True:
        print(f"building without {len(unviable)} unviable mutants")
        files, places = insert(sources, functions, unviable)
        tree.write(files)
        cargo = subprocess.run(command, cwd=tree.path, env=env, capture_output=True, text=True, check=False)
        lines = [json.loads(line) for line in cargo.stdout.splitlines()]
        if cargo.returncode == 0:
            return {line["target"]["name"]: line for line in lines if line.get("executable") and line["profile"]["test"]}
        errors = [line["message"] for line in lines if line.get("message", {}).get("level") == "error"]
        rejected = {name: error["message"] for error in errors for name in blamed(error, places)}
        if not rejected:
            sys.exit("".join(error["rendered"] for error in errors) + cargo.stderr + "the build fails outside of all mutants")
        unviable |= rejected


def insert(sources, functions, unviable):
    """Returns the files with their mutants, and the file and range of bytes of each mutant."""
    files, places = dict(sources), {}
    for file in {function.file for function in functions}:
        text, output, copied = sources[file].decode(), b"", 0
        for function in sorted((it for it in functions if it.file == file), key=lambda it: it.start):
            # A const function cannot read the switch. So its const callers have to be selected as well.
            signature = text[function.start : function.body.start].replace("const fn", "fn")
            output += (text[copied : function.start] + signature + REACHED % function.id).encode()
            copied = function.body.start
            for mutant in function.mutants:
                if mutant.name not in unviable:
                    branch = f"if crate::mutant() == {mutant.id} {{ return {{{mutant.body}}}; }}\n".encode()
                    places[mutant.name] = (file, range(len(output), len(output) + len(branch)))
                    output += branch
        files[file] = output + text[copied:].encode()
    for file in ("rocketmq-transport/src/lib.rs", "rocketmq-client/src/lib.rs"):
        files[file] = b"#![allow(warnings)]\n" + files[file] + SWITCH
    return files, places


def blamed(error, places):
    """The names of the mutants that an error of the compiler points to."""
    for span in (span for span in error["spans"] if span["is_primary"]):
        while span["expansion"]:
            span = span["expansion"]["span"]
        for name, (file, place) in places.items():
            if file == span["file_name"] and span["byte_start"] in place:
                yield name
