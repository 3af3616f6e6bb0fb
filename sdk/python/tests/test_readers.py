"""A reader of a stream skips no message when the stream is replaced or put back."""

from base64 import b64encode
from dataclasses import dataclass

import pytest

from ringfort import Client, HistoryGoneError, Stream
from tests.server import Reply, Request, Server, refusal


@dataclass
class Log:
    """A stream whose messages are single letters."""

    values: str = "ab"
    generation: int = 7

    def read(self, request: Request) -> Reply:
        if int(request.query.get("generation", self.generation)) != self.generation:
            return 410, refusal("history_gone")
        items = [
            {"id": number, "value_b64": b64encode(value.encode()).decode()}
            for number, value in enumerate(self.values, 1)
        ]
        state = {"first_id": 1, "last_id": len(items), "generation": self.generation}
        return 200, {"items": items[int(request.query["after"]) :], **state}


@pytest.fixture
def log(server: Server) -> Log:
    log = Log()
    server.routes |= dict.fromkeys("stu", log.read)
    return log


@pytest.mark.parametrize("keeps_object", [False, True])
@pytest.mark.parametrize("generation", [7, 8], ids=["earlier disks", "restore"])
def test_a_plain_read_fails_until_the_program_begins_again(
    client: Client, log: Log, keeps_object: bool, generation: int
) -> None:
    kept = client.stream("s")

    def stream() -> Stream:
        return kept if keeps_object else client.stream("s")

    assert [len(stream().read(after).items) for after in (0, 2)] == [2, 0]
    log.values, log.generation = "axy", generation
    for _ in range(2):
        # A look-up in any generation works, and hides nothing from the reader.
        assert stream().read(2, generation=0).items[0].text() == "y"
        with pytest.raises(HistoryGoneError, match=r"from 0.*generation") as raised:
            stream().read(2)
        assert raised.value.key == b"s"
    assert stream().read().items[-1].text() == "y"
    assert not stream().read(3).items


def test_a_position_beyond_the_end_stays_refused_when_the_stream_grows(
    client: Client, log: Log
) -> None:
    for log.values in ("ab", "abcd"):
        with pytest.raises(HistoryGoneError):
            client.stream("s").read(3)
    assert client.stream("s").read(3, generation=7).items[0].text() == "d"


def test_a_reader_that_begins_again_does_not_hide_the_restore_from_others(
    client: Client, log: Log
) -> None:
    first, second, late = (client.stream("s") for _ in range(3))
    assert first.read() == second.read()
    log.values, log.generation = "abc", 8
    with pytest.raises(HistoryGoneError):
        late.read(2)
    first.read()
    for stream in (second, late):
        with pytest.raises(HistoryGoneError):
            stream.read(1)


@pytest.mark.usefixtures("log")
def test_a_client_remembers_the_streams_that_it_has_read_last(
    server: Server, client: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("ringfort._positions._STREAMS_MAX", 2)
    for name in "stsu":
        client.stream(name).read()
    for name in "st":
        client.stream(name).read(2)
    assert [request.query.get("generation") for request in server.requests[4:]] == ["7", None]


def test_a_reader_that_resumes_in_any_generation_notices_a_later_restore(
    client: Client, log: Log
) -> None:
    client.stream("s").read(1, generation=0)
    log.generation = 8
    with pytest.raises(HistoryGoneError):
        client.stream("s").read(2)


def test_an_outdated_reader_does_not_fail_one_that_has_begun_again(
    client: Client, log: Log
) -> None:
    outdated = client.stream("s")
    outdated.read()
    log.generation = 8
    client.stream("s").read()
    with pytest.raises(HistoryGoneError):
        outdated.read(2)
    assert client.stream("s").read(2).generation == 8


@pytest.mark.parametrize("after", [2, 9])
def test_a_refusal_does_not_end_the_check_for_earlier_disks(
    client: Client, log: Log, after: int
) -> None:
    stream = client.stream("s")
    stream.read()
    log.values = "axy"
    for position, generation in ((after, None), (2, 7)):
        with pytest.raises(HistoryGoneError):
            stream.read(position, generation=generation)
