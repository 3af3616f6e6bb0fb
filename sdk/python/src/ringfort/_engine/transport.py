"""One HTTP exchange. Only this module knows the HTTP library."""

import asyncio
import re
import ssl
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

import httpx2

from ringfort._engine.addresses import Addresses
from ringfort._settings import Settings
from ringfort._wire import Answer, Request
from ringfort.errors import (
    DeadlineError,
    InvalidResponseError,
    Outcome,
    RingfortError,
    TlsError,
    UnavailableError,
)

_SILENCE_MAX = 15
_LINE_BYTES_MAX = 40 << 20
"""A server can be set to take values of 28 MiB. This holds one in base64."""
_ANSWER_BYTES_MAX = 1 << 30
_CERTIFICATE_ALERT = re.compile("ALERT_.*(CERTIFICATE|UNKNOWN_CA|ACCESS_DENIED|DECRYPT_ERROR)")
_NOT_TLS = ("WRONG_VERSION_NUMBER", "RECORD_LAYER_FAILURE", "PACKET_LENGTH_TOO_LONG")
"""The reasons that the versions of OpenSSL give for an answer in plain HTTP."""
# Watches keep their connections, so a limit on all would let them block calls.
_LIMITS = httpx2.Limits(max_connections=None, max_keepalive_connections=64, keepalive_expiry=60)
_WATCH_LIMITS = httpx2.Limits(max_connections=None, max_keepalive_connections=0)


_Body = tuple[httpx2.Response, AsyncGenerator[bytes, None]]


class Lines:
    """The body of a watch. Its owner closes it, whatever becomes of the call that opens it."""

    def __init__(self) -> None:
        self.on_failure: Callable[[], None] = lambda: None
        """Leaves the endpoint of the connection."""
        self.received = 0
        """Counts the bytes that were taken from the connections."""
        self._body: _Body | None = None
        self._buffer = bytearray()

    async def attach(self, response: httpx2.Response) -> None:
        earlier, self._body = self._body, (response, response.aiter_raw())
        self._chunks = self._body[1]
        self._buffer.clear()
        await _close(earlier)

    async def next(self) -> bytes:
        """Raises `UnavailableError` when the connection has ended."""
        searched = 0
        while (end := self._buffer.find(b"\n", searched)) < 0:
            searched = len(self._buffer)
            if searched > _LINE_BYTES_MAX:
                raise InvalidResponseError("a line of the watch is too long")
            try:
                async with asyncio.timeout(_SILENCE_MAX):
                    chunk = await anext(self._chunks)
            except (httpx2.TransportError, OSError, StopAsyncIteration) as error:
                raise UnavailableError("the connection of the watch has ended") from error
            self._buffer += chunk
            self.received += len(chunk)
        line = bytes(self._buffer[:end])
        del self._buffer[: end + 1]
        return line

    async def close(self) -> None:
        body, self._body = self._body, None
        await _close(body)


async def _close(body: _Body | None) -> None:
    if body is None:
        return
    response, chunks = body
    await response.aclose()
    # The garbage collector would close its nested generators in any order, and print errors.
    if not chunks.ag_running:  # type: ignore[attr-defined]
        await chunks.aclose()


class _Pools:
    """Kept connections. A pool cannot close only its idle ones, so it is replaced as a whole."""

    def __init__(self, tls: ssl.SSLContext) -> None:
        # A pool looks at all its connections for each request, so those that wait have their own.
        self.calls = httpx2.AsyncHTTPTransport(verify=tls, limits=_LIMITS)
        self.waits = httpx2.AsyncHTTPTransport(verify=tls, limits=_LIMITS)
        self.exchanges = 0

    async def close(self) -> None:
        await self.calls.aclose()
        await self.waits.aclose()


@dataclass(slots=True, repr=False)
class Exchange:
    endpoint: int
    request: Request[Any]
    target: str
    headers: dict[str, str]
    timeout: float
    """The longest wait for the head or first line of the answer, and for each part of a body."""
    lines: Lines | None
    """Takes the body of a success. The answer then has only the first line."""
    is_sent: bool = False
    """A server may have received the request."""
    is_withdrawn: bool = False
    """The request must not be sent anymore."""
    is_answered: bool = False
    address: str | None = None
    """The IP address that has replaced the endpoint's name."""
    pools: _Pools | None = None

    async def trace(self, event: str, _: object) -> None:
        if event.endswith("send_request_headers.started"):
            if self.is_withdrawn:
                raise asyncio.CancelledError
            self.is_sent = True


class Transport:
    """Uses the library's pool without its client, so no redirects, cookies or proxies apply."""

    def __init__(self, settings: Settings) -> None:
        self._urls = [httpx2.URL(endpoint) for endpoint in settings.endpoints]
        self._path = settings.path
        self._addresses = [Addresses(url.host) for url in self._urls]
        # An empty context saves loading the system's CAs for plain HTTP.
        self._tls = settings.tls or ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        self._watches = httpx2.AsyncHTTPTransport(verify=self._tls, limits=_WATCH_LIMITS)
        self._pools = _Pools(self._tls)
        self._retired: list[_Pools] = []

    async def send(self, exchange: Exchange) -> Answer:
        try:
            async with self._pool(exchange) as pool:
                async with asyncio.timeout(exchange.timeout):
                    exchange.address = await self._addresses[exchange.endpoint].choose()
                    response = await pool.handle_async_request(self._request(exchange))
                    line = await _first_line(response, exchange.lines) if exchange.lines else None
                body = await _body(response) if line is None else line
        except (httpx2.TransportError, OSError) as error:
            url = self._urls[exchange.endpoint]
            raise _failure(url, error, is_sent=exchange.is_sent) from error
        exchange.is_answered = True
        return Answer(response.status_code, response.headers, body, exchange.endpoint)

    def handle_failure(self, exchange: Exchange) -> None:
        """Lets the next attempt avoid the address and the connections that may be the cause."""
        self._addresses[exchange.endpoint].leave(exchange.address)
        # A firewall that has forgotten one connection has probably forgotten the others too.
        if exchange.is_sent and not exchange.is_answered and exchange.pools is self._pools:
            self._retired.append(self._pools)
            self._pools = _Pools(self._tls)

    async def close(self) -> None:
        await self._watches.aclose()
        for pools in (self._pools, *self._retired):
            await pools.close()

    @asynccontextmanager
    async def _pool(self, exchange: Exchange) -> AsyncIterator[httpx2.AsyncHTTPTransport]:
        while unused := [pools for pools in self._retired if not pools.exchanges]:
            self._retired.remove(unused[0])
            await unused[0].close()
        pools = exchange.pools = self._pools
        if exchange.lines:
            yield self._watches
            return
        pools.exchanges += 1
        try:
            yield pools.waits if exchange.request.wait else pools.calls
        finally:
            pools.exchanges -= 1

    def _request(self, exchange: Exchange) -> httpx2.Request:
        url, headers = self._urls[exchange.endpoint], exchange.headers
        extensions = {
            "target": (self._path + exchange.target).encode(),
            "timeout": {"read": None if exchange.lines else exchange.timeout},
            "trace": exchange.trace,
        }
        if exchange.address is not None:
            extensions["sni_hostname"] = url.raw_host.decode()
            headers = {**headers, "Host": url.netloc.decode()}
            url = url.copy_with(host=exchange.address)
        method, body = exchange.request.method, exchange.request.body
        return httpx2.Request(method, url, headers=headers, content=body, extensions=extensions)


async def _first_line(response: httpx2.Response, lines: Lines) -> bytes:
    if response.status_code != 200:
        return await _body(response)
    await lines.attach(response)
    if "json" not in response.headers.get("content-type", ""):
        raise InvalidResponseError("the answer is not a watch")
    return await lines.next()


async def _body(response: httpx2.Response) -> bytes:
    body = bytearray()
    try:
        async for chunk in response.aiter_raw():
            body += chunk
            if len(body) > _ANSWER_BYTES_MAX:
                raise InvalidResponseError("the answer is too long", "unknown")
    finally:
        await response.aclose()
    return bytes(body)


def _failure(url: httpx2.URL, error: Exception, *, is_sent: bool) -> RingfortError:
    outcome: Outcome = "unknown" if is_sent else "not_applied"
    if isinstance(error, TimeoutError | httpx2.TimeoutException):
        return DeadlineError(f"{url} has not answered in time", outcome)
    cause: BaseException | None = error
    while cause is not None:
        # In TLS 1.3, the refusal of a client's certificate arrives after the request was sent.
        if isinstance(cause, ssl.SSLError) and (
            _CERTIFICATE_ALERT.search(str(cause))
            or (not is_sent and cause.errno == ssl.SSL_ERROR_SSL)
        ):
            message = f"the handshake with {url} has failed: {cause}"
            if getattr(cause, "reason", None) in _NOT_TLS:
                message = (
                    f"{url} does not use TLS: turn on TLS in the server, or write http:// before "
                    "the hosts to send the requests and any credentials unencrypted"
                )
            return TlsError(message, "not_applied")
        cause = cause.__cause__ or cause.__context__
    what = f"the connection to {url} was lost" if is_sent else f"{url} cannot be reached"
    return UnavailableError(f"{what}: {str(error) or type(error).__name__}", outcome)
