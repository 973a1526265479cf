"""Runs single tests, with or without a mutant, under limits of time and memory."""

import math
import os
import re
import signal
import subprocess
import sys
import tempfile
import threading
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from pathlib import Path

MAX_MEMORY = 2 << 30
# Loops end at a limit of processor time, which the load of the machine does not change. This one is for tests that wait for ever.
MAX_WAIT_SECONDS = 30
ENV = os.environ | {
    "PROPTEST_RNG_SEED": "1",
    "PROPTEST_MAX_SHRINK_ITERS": "0",
    "PROPTEST_DISABLE_FAILURE_PERSISTENCE": "1",
    "RUST_BACKTRACE": "0",
    "SWEEP": "all",
}


@dataclass(eq=False)
class Test:
    artifact: dict
    # The crate whose mutants it is run with.
    crate: str
    name: str
    # Without a mutant: its processor time, which is a generous guess until it is measured, and the ids of the functions that it calls.
    seconds: float = 10
    reached: set = field(default_factory=set)
    # Two runs of a test would share its files, and their failure would count as a caught mutant.
    running: threading.Lock = field(default_factory=threading.Lock)

    def __str__(self):
        return f"{self.artifact['target']['name']} {self.name}"

    def measure(self):
        """Exits unless the test passes without a mutant."""
        with tempfile.TemporaryFile("w+", errors="replace") as file:
            status, self.seconds = self.execute({}, file)
            file.seek(0)
            output = file.read()
        if status != 0:
            sys.exit(f"{output}\n{self} fails without a mutant (status {status})")
        self.reached = set(map(int, re.findall(r"<reached (\d+)>", output)))

    def outcome(self, mutant):
        with self.running:
            status, _ = self.execute({"MUTANT": str(mutant.id)}, subprocess.DEVNULL)
        # An abort follows a panic in a drop, a stack overflow, or the limit of memory. 124 is the status of `timeout`.
        outcomes = {0: "survived", 101: "caught", -signal.SIGABRT: "caught", 124: "timeout", -signal.SIGXCPU: "timeout"}
        return outcomes.get(status) or sys.exit(f"{self} ends with the unexpected status {status} for {mutant.name}")

    def execute(self, env, output):
        limits = ["prlimit", "--core=0", f"--data={MAX_MEMORY}", f"--cpu={math.ceil(1 + 5 * self.seconds)}:"]
        limits += ["timeout", "--foreground", str(math.ceil(MAX_WAIT_SECONDS + 50 * self.seconds))]
        command = [*limits, self.artifact["executable"], "--include-ignored", "--exact", self.name]
        folder = Path(self.artifact["manifest_path"]).parent
        process = subprocess.Popen(command, cwd=folder, env=ENV | env, stdout=output, stderr=output)
        _, status, usage = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        return process.returncode, usage.ru_utime + usage.ru_stime


def list_tests(programs, artifacts):
    for program, config in programs.items():
        listed = subprocess.check_output([artifacts[program]["executable"], "--list"], text=True)
        for name in re.findall(r"^(\S+): test$", listed, re.MULTILINE):
            if any_matches(name, config.get("only", ["*"])) and not any_matches(name, config.get("skip", [])):
                yield Test(artifacts[program], config["crate"], name)


def any_matches(name, patterns):
    return any(fnmatchcase(name, pattern) for pattern in patterns)


def first_failure(mutant, tests, previous):
    """Runs the tests that call the function of `mutant` until one fails. Returns the outcome and that test.

    The test that failed in the previous run comes first, then unit tests, then the others, each the cheapest first.
    """
    function = mutant.function
    nearest = [test for test in tests if function.id in test.reached and function.file.startswith(test.crate)]
    nearest.sort(key=lambda test: (str(test) != previous, test.artifact["target"]["kind"] != ["lib"], test.seconds))
    for test in nearest:
        if (outcome := test.outcome(mutant)) != "survived":
            return outcome, str(test)
    return "survived", None
