import socket
import ssl
import threading
import traceback
from pathlib import Path

import pytest

from ringfort import Client, InvalidArgumentError, TlsError
from ringfort._settings import read_secret, read_settings


def test_a_url_has_hosts_a_path_and_a_timeout() -> None:
    settings = read_settings("https://a, https://[::1]:8/kv/?timeout=250ms", {"RINGFORT_USER": "x"})
    assert settings.endpoints == ["https://a:7400", "https://[::1]:8"]
    assert (settings.path, settings.timeout, settings.basic) == ("/kv", 0.25, None)


@pytest.mark.parametrize("password", ["s3/cr", "1/s3", "1?s3", "1#s3", "s3%zz", "s3%ff"])
def test_an_error_shows_no_part_of_a_password(password: str) -> None:
    with pytest.raises(InvalidArgumentError) as raised:
        Client(f"http://ada:{password}@localhost")
    assert "s3" not in "".join(traceback.format_exception(raised.value))


def test_a_ca_of_the_user_needs_no_key_usage(monkeypatch: pytest.MonkeyPatch) -> None:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.verify_flags |= ssl.VERIFY_X509_STRICT
    monkeypatch.setattr(ssl, "create_default_context", lambda cafile: context)
    assert read_settings("a?ca=ca.pem", {}).tls is context
    assert ssl.VERIFY_X509_STRICT not in context.verify_flags


@pytest.mark.parametrize(
    ("hosts", "scheme"),
    [
        ("db", "https"),
        ("10.0.0.1", "https"),
        ("localhost,db", "https"),
        ("[::ffff:127.0.0.1]", "https"),
        ("localhost.example.test", "https"),
        ("127.0.0.1.example.test", "https"),
        ("LocalHost:1,127.8.0.1,[::1]:2", "http"),
        ("http://db", "http"),
    ],
)
def test_credentials_go_to_other_machines_over_tls(tmp_path: Path, hosts: str, scheme: str) -> None:
    (tmp_path / "p").write_text("b")
    url, password = {"RINGFORT_URL": hosts}, {"RINGFORT_PASSWORD_FILE": str(tmp_path / "p")}
    for settings in (
        read_settings(f"a:b@{hosts}", {}),
        read_settings(f"{hosts}?token_file=t", {}),
        read_settings(hosts, {}, has_token_function=True),
        read_settings(None, url | password | {"RINGFORT_USER": "a"}),
        read_settings(None, url | {"RINGFORT_TOKEN_FILE": "t"}),
    ):
        assert {endpoint.partition(":")[0] for endpoint in settings.endpoints} == {scheme}
    assert read_settings(hosts, {}).tls is None


def test_a_server_without_tls_gets_no_password(monkeypatch: pytest.MonkeyPatch) -> None:
    received: list[bytes] = []

    def refuse() -> None:
        with listener.accept()[0] as connection:
            received.append(connection.recv(1 << 16))
            connection.sendall(b"HTTP/1.1 400 Bad Request\r\n\r\n")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        address = listener.getsockname()
        found = [(socket.AF_INET, socket.SOCK_STREAM, 6, "", address)]
        monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: found)
        threading.Thread(target=refuse, daemon=True).start()
        with (
            Client(f"a:b@db.example.test:{address[1]}", timeout=20) as client,
            pytest.raises(TlsError, match=r"write http://.*unencrypted"),
        ):
            client.ping()
    assert [b"Basic" in data for data in received] == [False]


def test_a_repr_shows_no_password() -> None:
    assert repr(Client("http://ada:secret@localhost")) == "<Client http://localhost:7400>"


def test_variables_name_no_user_or_token_if_the_url_does(tmp_path: Path) -> None:
    (tmp_path / "p").write_text("b\n")
    variables = {"RINGFORT_USER": "z", "RINGFORT_PASSWORD_FILE": str(tmp_path / "p")}
    user = read_settings(None, variables | {"RINGFORT_URL": "a@h", "RINGFORT_TOKEN_FILE": "t"})
    assert (user.basic, user.token_file) == ("Basic YTpi", None)
    assert read_settings(None, variables | {"RINGFORT_URL": "h?token_file=t"}).basic is None


@pytest.mark.parametrize("encoding", ["utf-8", "utf-16-le", "utf-16-be"])
def test_a_secret_keeps_its_spaces(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "p").write_bytes("\ufeff ä\ufffd \r\n".encode(encoding))
    assert read_secret("password_file", str(tmp_path / "p")) == " ä\ufffd "


@pytest.mark.parametrize("content", [b"", b"a\nb", pytest.param(b"a" * 65537, id="long")])
def test_a_secret_is_one_short_line(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "p").write_bytes(content)
    with pytest.raises(InvalidArgumentError, match="one line"):
        read_secret("password_file", str(tmp_path / "p"))


@pytest.mark.parametrize("name", ["password_file", "ca"])
@pytest.mark.parametrize(
    "content", [b"a\0b\0", b"\0a\0b", b"\xff", b"\xff\xfea", b"\xff\xfe\0\xd8a\0"]
)
def test_a_file_that_is_not_text_is_refused(tmp_path: Path, name: str, content: bytes) -> None:
    (tmp_path / "p").write_bytes(content)
    url = "a@h" if name == "password_file" else "h"
    with pytest.raises(InvalidArgumentError, match="save it as UTF-8") as raised:
        read_settings(None, {"RINGFORT_URL": url, f"RINGFORT_{name.upper()}": str(tmp_path / "p")})
    assert not isinstance(raised.value.__context__, UnicodeError)
