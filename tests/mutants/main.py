"""Tests the mutants that cargo-mutants generates for the functions of tests/mutants/selection.toml.

Fails if a mutant survives that tests/mutants/equivalent.toml does not list, or a listed one does not survive. Only a copy of the workspace in
target/mutants is changed. There, outcomes.json has the outcome of each mutant, with the test that failed or the error of the compiler.
"""

import argparse
import fcntl
import hashlib
import json
import os
import subprocess
import sys
import time
import tomllib
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import runner
import schemata
import selection

HERE = Path(__file__).resolve().parent
WORK = HERE.parents[1] / "target/mutants"
OUTCOMES = ["caught", "timeout", "unviable", "equivalent", "survived"]


def main():
    began = time.monotonic()
    config = tomllib.loads((HERE / "selection.toml").read_text())
    args = parse_args(list(config["areas"]))
    sources = read_sources()
    # All areas are compiled in each run, so that runs share their build.
    functions = selection.select(config, sources, schemata.Tree(WORK / "listed"))
    mutants = [mutant for function in functions for mutant in function.mutants]
    equivalent = read_equivalent(mutants)
    mutants = [it for it in mutants if it.function.area in args.areas and args.only in it.name]
    if not mutants:
        sys.exit(f"no mutant has {args.only!r} in its name")
    if args.list:
        return print("\n".join(mutant.name for mutant in mutants))
    artifacts, unviable = build(sources, functions, config["programs"])
    tests = runner.list_tests(config["programs"], artifacts)
    tests = [test for test in tests if any(it.function.file.startswith(test.crate) for it in mutants)]
    outcomes = run(mutants, tests, unviable, equivalent)
    summarise(outcomes, args.areas)
    print(f"{time.monotonic() - began:.0f} s, {sum(os.times()[:4]):.0f} s of processor time")
    findings = [it for it in mutants if is_finding(it, outcomes[it], equivalent)]
    if findings:
        sys.exit(f"{len(findings)} mutants above need a test, or a change of tests/mutants/equivalent.toml")


def parse_args(areas):
    parser = argparse.ArgumentParser(prog="tests/mutants/run", description=__doc__)
    parser.add_argument("areas", nargs="*", metavar="AREA", default=areas, help=f"{', '.join(areas)} (default: all)")
    parser.add_argument("--only", default="", metavar="TEXT", help="only mutants with this text in their name")
    parser.add_argument("--list", action="store_true", help="print the mutants instead of testing them")
    args = parser.parse_args()
    for area in set(args.areas) - set(areas):
        parser.error(f"{area!r} is not one of {', '.join(areas)}")
    return args


def read_sources():
    files = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], text=True)
    return {file: Path(file).read_bytes() for file in files.split("\0") if Path(file).is_file()}


def read_equivalent(mutants):
    reasons = tomllib.loads((HERE / "equivalent.toml").read_text())
    names = {f"{file}: {change}" for file, changes in reasons.items() for change, reason in changes.items() if reason}
    if unknown := names - {mutant.name for mutant in mutants}:
        sys.exit("\n".join(f"equivalent.toml: no such mutant: {name}" for name in sorted(unknown)))
    return names


def build(sources, functions, programs):
    """Finding the unviable mutants takes several builds, so they are kept while the crates are the same."""
    inputs = ("rocketmq-transport/src", "rocketmq-client/src", "Cargo.", "rust-toolchain")
    digest = hashlib.sha256(b"".join(sources[file] for file in sorted(sources) if file.startswith(inputs))).hexdigest()
    unviable = load("unviable.json").get(digest, {})
    try:
        return schemata.build(sources, functions, schemata.Tree(WORK / "tree"), programs, unviable), unviable
    finally:
        store("unviable.json", {digest: unviable})


def run(mutants, tests, unviable, equivalent):
    records = load("outcomes.json")

    def judge(mutant):
        if mutant.name in unviable:
            outcome, cause = "unviable", unviable[mutant.name]
        else:
            outcome, cause = runner.first_failure(mutant, tests, records.get(mutant.name, {}).get("cause"))
        if outcome == "survived" and mutant.name in equivalent:
            outcome = "equivalent"
        if is_finding(mutant, outcome, equivalent):
            listed = f", but listed as equivalent ({cause})" if cause else ""
            sys.stdout.write(f"{outcome}{listed}: {mutant.name} (line {mutant.line})\n")
        records[mutant.name] = {"outcome": outcome, "cause": cause}
        return outcome

    try:
        # More threads than cores, because some mutants make a test wait.
        with ThreadPoolExecutor(2 * len(os.sched_getaffinity(0))) as pool:
            print(f"running {len(tests)} tests without a mutant")
            list(pool.map(runner.Test.measure, tests))
            store("seconds.json", {str(test): round(test.seconds, 3) for test in tests})
            print(f"testing {len(mutants)} mutants of {len({it.function for it in mutants})} functions")
            return dict(zip(mutants, pool.map(judge, mutants)))
    finally:
        store("outcomes.json", records)


def is_finding(mutant, outcome, equivalent):
    return outcome != "equivalent" if mutant.name in equivalent else outcome == "survived"


def summarise(outcomes, areas):
    rows = [["area", "mutants", *OUTCOMES]]
    for area in [*areas, "all"]:
        counts = Counter(outcome for mutant, outcome in outcomes.items() if area in (mutant.function.area, "all"))
        rows.append([area, counts.total(), *(counts[outcome] for outcome in OUTCOMES)])
    for area, *cells in rows:
        print(f"{area:10}" + "".join(f"{cell:>12}" for cell in cells))


def load(name):
    return json.loads((WORK / name).read_text()) if (WORK / name).exists() else {}


def store(name, value):
    (WORK / name).write_text(json.dumps(value, indent=1, sort_keys=True))


if __name__ == "__main__":
    WORK.mkdir(parents=True, exist_ok=True)
    with open(WORK / "lock", "w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            sys.exit(f"another run uses {WORK}")
        main()
