"""A quick test of client libraries, and of the programs that build on them."""

from argparse import Namespace

from . import leader_loss
from .processes import output
from .queues import PROGRAMS, application
from .servers import ringfort


def clients(options: Namespace) -> None:
    """Test clients, caches, sessions, locks, rate limiters and job queues, some through a kill."""
    with ringfort(options.executable) as [node]:
        variables = {"REDIS_URL": node.url}
        print(
            output(
                ["pytest", "-q", "-p", "no:cacheprovider", "-p", "no:asyncio", "tests"], variables
            )
        )
        print(output(["node", "--test-reporter=spec", "tests/clients.test.js"], variables))
        for queue in PROGRAMS:
            with application(queue, node.port) as running:
                print(f"{queue} has run each of {running.submitted} jobs once")
    leader_loss.check(options.executable)
