"""A real server for your tests. With pytest, use the fixtures of `ringfort.testing.fixtures`."""

from ringfort.testing.server import Server, ServerError

__all__ = ["Server", "ServerError"]
