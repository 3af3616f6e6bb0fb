"""Limits the retries of a client, so that they cannot overload a cluster."""

_TOKENS_MAX = 256
_TOKENS_PER_CALL = 0.2
_TOKENS_PER_SECOND = 10


class Budget:
    def __init__(self) -> None:
        self._tokens = float(_TOKENS_MAX)
        """Negative while retries wait for tokens that are promised to them."""
        self._counted = 0.0

    def add_call(self) -> None:
        self._tokens = min(_TOKENS_MAX, self._tokens + _TOKENS_PER_CALL)

    def reserve(self, now: float, wait_max: float) -> float | None:
        """Takes a token, and returns the wait for it. None: that would take too long."""
        gained = (now - self._counted) * _TOKENS_PER_SECOND
        self._tokens, self._counted = min(_TOKENS_MAX, self._tokens + gained), now
        wait = max(0, (1 - self._tokens) / _TOKENS_PER_SECOND)
        if wait > wait_max:
            return None
        self._tokens -= 1
        return wait
