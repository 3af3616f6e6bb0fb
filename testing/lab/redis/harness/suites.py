"""Runs the own tests of RQ, kombu and redis-py on Ringfort and on Valkey, and compares them.

The tests have port 6379 built in, so `task` runs this command in a new network namespace.
"""

import re
import tomllib
from argparse import Namespace
from collections import Counter
from contextlib import suppress
from importlib.metadata import version
from pathlib import Path
from xml.etree import ElementTree

import psutil

from .processes import WORK, Process, wait_until
from .servers import ringfort, valkey

PORT = 6379
SUITES = tomllib.loads(Path("suites.toml").read_text())
PASSED = "passed"


def suites(options: Namespace) -> None:
    """Run the own tests of RQ, kombu and redis-py on Valkey and one node."""
    unexplained = 0
    for name in options.suites:
        with ringfort(options.executable, port=PORT) as [node]:
            ours = run(name, "ringfort")
            node.process.require_running()
        with valkey(port=PORT):
            theirs = run(name, "valkey")
        unexplained += compare(name, ours, theirs)
    if unexplained:
        raise SystemExit(f"{unexplained} tests differ without a known cause. {WORK} has the logs.")


def run(name: str, system: str) -> dict[str, str]:
    """Returns the outcome of each test: `PASSED`, or the message of its failure or skip."""
    report = WORK / f"{name}-on-{system}.xml"
    report.unlink(missing_ok=True)
    command = ["python", "-m", "pytest", "--timeout=120", "--tb=native", f"--junit-xml={report}"]
    sources = WORK / "sources" / f"{name}-{version(name)}"
    log = report.with_suffix(".log")
    log.unlink(missing_ok=True)
    pytest = Process(["env", f"--chdir={sources}", *command, *SUITES[name]["arguments"]], log)

    # A failed test can leave workers behind, which keep pytest from exiting.
    def has_ended() -> bool:
        is_written = report.exists() and report.read_bytes().endswith(b"</testsuites>")
        return is_written or not pytest.is_running()

    wait_until(f"the tests of {name}", has_ended, 3600)
    if pytest.is_running():
        for worker in psutil.Process(pytest.child.pid).children(recursive=True):
            with suppress(psutil.NoSuchProcess):
                worker.kill()
    pytest.kill()
    return outcomes(report)


def outcomes(report: Path) -> dict[str, str]:
    return {
        f"{case.get('classname')}.{case.get('name')}": next(
            (f"{part.tag}: {part.get('message')}" for part in case if "message" in part.attrib),
            PASSED,
        )
        for case in ElementTree.parse(report).iter("testcase")
    }


def compare(name: str, ours: dict[str, str], theirs: dict[str, str]) -> int:
    """Prints the tests that pass only on Valkey, by cause. Returns how many have no known cause."""
    expected = [test for test, outcome in theirs.items() if outcome == PASSED]
    assert expected, "no test passes on Valkey"
    causes = {test: cause(name, test, ours[test]) for test in expected if ours[test] != PASSED}
    both = len(expected) - len(causes)
    print(f"{name}: {len(expected)} tests pass on Valkey, and {both} of them on Ringfort")
    for text, count in Counter(filter(None, causes.values())).items():
        print(f"  {count}: {text}")
    unexplained = [test for test, text in causes.items() if text is None]
    for test in unexplained:
        print(f"  UNEXPLAINED {test}: {ours[test][:200]!r}")
    return len(unexplained)


def cause(name: str, test: str, outcome: str) -> str | None:
    for known in SUITES[name].get("differences", []):
        if re.search(known["pattern"], f"{test} {outcome}", re.VERBOSE | re.IGNORECASE):
            return str(known["cause"])
    return None
