"""Chooses the endpoint of each attempt. The endpoints may belong to a primary and to its mirror."""

import random

from ringfort._settings import Settings
from ringfort.errors import NotPrimaryError, RingfortError, UnavailableError


class Endpoints:
    """Where the client stays."""

    def __init__(self, settings: Settings) -> None:
        self.urls = [(endpoint + settings.path).lower() for endpoint in settings.endpoints]
        self.turn = random.randrange(len(self.urls))
        """Counts the moves. Its remainder is the present endpoint."""

    @property
    def present(self) -> int:
        return self.turn % len(self.urls)

    def leave(self, turn: int, steps: int = 1) -> None:
        """Moves on from the endpoint of a turn, unless another failure has done so."""
        if self.turn == turn:
            self.turn += steps


class Search:
    """The way of one job. It follows the client until an endpoint turns it away."""

    def __init__(self, endpoints: Endpoints) -> None:
        self.turn = 0
        """That of the latest attempt."""
        self.pause_max = 0.0
        self._endpoints = endpoints
        self._count = len(endpoints.urls)
        self._own_turn: int | None = None
        self._home: int | None = None
        self._refusal: RingfortError | None = None
        """Says that the latest attempt has met the wrong cluster."""
        self._primaries: dict[int, str | None] = {}
        """What each endpoint has named that is not the primary."""
        self._follows_hints = True
        self._token_refusers: set[int] = set()
        self._token_note = ""

    @property
    def endpoint(self) -> int:
        return self.turn % self._count

    @property
    def is_at_home(self) -> bool:
        """Whether this endpoint has opened the session. Any other may be of the other cluster."""
        return self.endpoint == self._home

    @property
    def is_turned_away(self) -> bool:
        return self._refusal is not None

    def enter_session(self, home: int) -> None:
        self._home, self._own_turn = home, None

    def begin_attempt(self, skipped: set[int]) -> None:
        self.turn = self._endpoints.turn if self._own_turn is None else self._own_turn
        self._refusal = None
        while self.endpoint in skipped:
            self.turn += 1

    def judge(self, error: RingfortError, *, in_doubt: bool) -> RingfortError:
        """Turns a refusal into `unavailable` if another endpoint or moment may do better."""
        if isinstance(error, NotPrimaryError):
            self._primaries[self.endpoint] = error.primary
            if self._has_one_cluster():
                return error
            message = f"no primary was found{self._token_note}"
        elif error.code == "session_expired" and in_doubt and not self.is_at_home:
            message = "the cluster of the session has not confirmed the write"
        else:
            return error
        self._refusal = error
        passing = UnavailableError(message, error.outcome)
        passing.__cause__, passing._is_of_operation = error, error._is_of_operation
        return passing

    def leave(self, *, was_sent: bool, goes_alone: bool = False) -> None:
        """Moves on after a failure."""
        steps, refusal = 1, self._refusal
        if not isinstance(refusal, NotPrimaryError):
            self._follows_hints = False
        elif self._follows_hints:
            urls, hint = self._endpoints.urls, (refusal.primary or "").lower().rstrip("/")
            if hint in urls:
                steps = (urls.index(hint) - self.turn) % self._count or 1
        # An endpoint that does not know the session may be the primary.
        if refusal is None or isinstance(refusal, NotPrimaryError):
            self._endpoints.leave(self.turn, steps)
        if goes_alone or refusal is not None or self._own_turn is not None:
            self._own_turn = self.turn + steps
        if was_sent:
            self._token_refusers.clear()

    def pass_token_on(self) -> bool:
        """Moves on after a 401. False: each endpoint has refused the token, or is out of reach."""
        refusers = self._token_refusers
        if self.endpoint in refusers or len(refusers) + 1 == self._count:
            return False
        refusers.add(self.endpoint)
        self._token_note = ", and an endpoint has refused the token"
        self.leave(was_sent=False, goes_alone=True)
        return True

    def _has_one_cluster(self) -> bool:
        """In a switchover both clusters refuse, but each names the other."""
        named = set(self._primaries.values())
        is_unanimous = len(self._primaries) == self._count and len(named) == 1
        return is_unanimous and (None not in named or self._count == 1)
