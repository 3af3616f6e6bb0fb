"""Reads a client's URL, the variables and the files that they name.

No error repeats a part of the URL, because a password that lacks its encoding could be in any.
"""

import codecs
import ipaddress
import os
import re
import ssl
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from urllib.parse import unquote_to_bytes

from ringfort._arguments import as_bytes, as_timeout, invalid
from ringfort._wire import base64

_PARAMETERS = ("timeout", "ca", "cert", "key", "password_file", "token_file")
_SECRET_BYTES_MAX = 64 << 10
_SECONDS = {"ms": 0.001, "s": 1, "m": 60}
_SCHEME = re.compile(r"(?:^|(?<=[,@]))(https?)://", re.IGNORECASE)
_HOST = re.compile(r"([\w.-]+|\[[0-9a-fA-F:.]+\])(?::(\d{1,5}))?", re.ASCII)
_PATH = re.compile(r"[\w.~%!$&'()*+;=:/-]*", re.ASCII)


@dataclass(frozen=True)
class Settings:
    endpoints: list[str]
    """Each is a scheme, a host and a port."""
    path: str
    timeout: float
    tls: ssl.SSLContext | None
    token_file: str | None
    basic: str | None = field(repr=False)
    """The `Authorization` of a user with a password."""
    prefix: bytes = b""
    """Precedes the name of each key, channel and stream."""


def read_settings(
    url: str | None, variables: Mapping[str, str], *, has_token_function: bool = False
) -> Settings:
    if url is not None:
        variables = {}
    else:
        url = variables.get("RINGFORT_URL") or variables.get("RINGFORT_ENDPOINT") or "127.0.0.1"
    address, _, query = url.strip().partition("?")
    address = ",".join(part.strip() for part in address.split(","))
    schemes = {scheme.lower() for scheme in _SCHEME.findall(address)}
    address = _SCHEME.sub("", address).replace("/,", ",")
    authority, _, path = address.partition("/")
    if len(schemes) > 1 or "://" in address:
        raise invalid("the hosts of the URL need the same scheme: http or https")
    if "#" in url or not _PATH.fullmatch(path):
        raise invalid("the URL is malformed; a user or password must be percent-encoded")
    login, _, hosts = authority.rpartition("@")
    given = _parameters(query) | _login(login)
    given = _defaults(given, variables, has_token_function) | given
    has_files = not given.keys().isdisjoint(("ca", "cert", "key"))
    has_credentials = has_token_function or not given.keys().isdisjoint(("user", "token_file"))
    addresses = [_host(host) for host in hosts.split(",")]
    needs_tls = has_files or (has_credentials and not all(map(_is_loopback, addresses)))
    scheme = schemes.pop() if schemes else "https" if needs_tls else "http"
    if has_files and scheme == "http":
        raise invalid("ca, cert and key need https")
    if sum(("user" in given, "token_file" in given, has_token_function)) > 1:
        raise invalid("only one of a user, a token file and a token function is allowed")
    return Settings(
        endpoints=[f"{scheme}://{address}" for address in addresses],
        path=f"/{path}".rstrip("/"),
        timeout=_timeout(given.get("timeout", "5s")),
        tls=_tls(given) if scheme == "https" else None,
        token_file=os.path.abspath(given["token_file"]) if "token_file" in given else None,
        basic=_basic(given),
    )


def read_secret(name: str, path: str) -> str:
    """Reads a file with one line of UTF-8, or of UTF-16 with a byte-order mark."""
    try:
        with open(path, "rb") as file:
            content = file.read(_SECRET_BYTES_MAX + 1)
    except OSError as error:
        raise invalid(f"{name} cannot be read: {error.strerror}") from None
    if len(content) > _SECRET_BYTES_MAX:
        raise invalid(f"{name} must have one line of at most 64 KiB")
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    text = _text(content, "utf-16" if is_utf16 else "utf-8-sig")
    if text is None:
        raise invalid(f"{name} has zero bytes or malformed text: save it as UTF-8")
    if not re.fullmatch("[^\r\n]+", line := text.rstrip("\r\n")):
        raise invalid(f"{name} must have one line")
    return line


def _text(content: bytes, encoding: str) -> str | None:
    """Returns None for malformed bytes or a zero. A `UnicodeDecodeError` would hold the secret."""
    with suppress(UnicodeDecodeError):
        if "\0" not in (text := content.decode(encoding)):
            return text
    return None


def _decoded(text: str) -> str:
    decoded = _text(unquote_to_bytes(as_bytes(text)), "utf-8")
    if decoded is None or re.search("%(?![0-9a-fA-F]{2})", text):
        raise invalid("the percent-encoding of the URL is malformed")
    return decoded


def _parameters(query: str) -> dict[str, str]:
    given: dict[str, str] = {}
    for pair in filter(None, query.split("&")):
        name, _, value = pair.partition("=")
        if name not in _PARAMETERS:
            raise invalid(f"the URL has an unknown parameter; known are {', '.join(_PARAMETERS)}")
        if name in given or not value:
            raise invalid(f"the parameter {name} of the URL is repeated or empty")
        given[name] = _decoded(value)
    return given


def _login(login: str) -> dict[str, str]:
    user, _, password = login.partition(":")
    parts = {"user": user, "password": password}
    return {name: _decoded(part) for name, part in parts.items() if part}


def _defaults(
    given: dict[str, str], variables: Mapping[str, str], has_token_function: bool
) -> dict[str, str]:
    names = ["ca", "cert", "key"]
    if not has_token_function and "token_file" not in given:
        names += [] if "user" in given else ["user", "token_file"]
        names += [] if "password" in given else ["password_file"]
    return {name: value for name in names if (value := variables.get(f"RINGFORT_{name.upper()}"))}


def _host(text: str) -> str:
    match = _HOST.fullmatch(text)
    if not match or not 0 < int(match[2] or 7400) < 65536:
        raise invalid("a host or port of the URL is malformed")
    if re.fullmatch(r"\[.*|[\d.]+", match[1]):
        try:
            ipaddress.ip_address(match[1].strip("[]"))
        except ValueError:
            raise invalid("an IP address of the URL is malformed") from None
    return f"{match[1]}:{match[2] or 7400}"


def _is_loopback(address: str) -> bool:
    host = address.rpartition(":")[0].strip("[]")
    try:
        ip = ipaddress.ip_address(host)
    except ValueError:
        return host.lower() == "localhost"
    # The versions of Python disagree about `is_loopback` for ::ffff:127.0.0.1.
    return ip.is_loopback if ip.version == 4 else int(ip) == 1


def _timeout(text: str) -> float:
    match = re.fullmatch(r"(\d+(?:\.\d+)?)(ms|s|m)", text)
    if not match:
        raise invalid("timeout must be a duration such as 250ms or 1.5s")
    return as_timeout(float(match[1]) * _SECONDS[match[2]])


def _basic(given: dict[str, str]) -> str | None:
    passwords = len(given.keys() & {"password", "password_file"})
    if passwords != ("user" in given):
        raise invalid("a password needs a user, and a user needs one password or password_file")
    if not passwords:
        return None
    if ":" in given["user"]:
        raise invalid("the name of a user has no colon")
    password = given.get("password") or read_secret("password_file", given["password_file"])
    return "Basic " + base64(as_bytes(f"{given['user']}:{password}"))


def _tls(given: dict[str, str]) -> ssl.SSLContext:
    if ("cert" in given) != ("key" in given):
        raise invalid("cert and key need each other")
    names = "ca"
    try:
        context = ssl.create_default_context(cafile=given.get("ca"))
        # Python 3.13 would refuse a CA without key usage, as `openssl req -x509` makes it.
        if "ca" in given:
            context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        if "cert" in given:
            names = "cert or key"
            # The empty password keeps OpenSSL from asking at the terminal.
            context.load_cert_chain(given["cert"], given["key"], password="")
    except ssl.SSLError as error:
        advice = "if a file has another encoding, save it as UTF-8"
        raise invalid(f"{names} cannot be read as PEM: {error.strerror}; {advice}") from None
    except OSError as error:
        raise invalid(f"{names} cannot be read: {error.strerror}") from None
    return context
