import ssl
import traceback
from pathlib import Path

import pytest

from ringfort import Client, InvalidArgumentError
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
    (tmp_path / "p").write_bytes("\ufeff ä \r\n".encode(encoding))
    assert read_secret("password_file", str(tmp_path / "p")) == " ä "


@pytest.mark.parametrize("content", [b"", b"a\nb", b"\xff", pytest.param(b"a" * 65537, id="long")])
def test_a_secret_is_one_short_line(tmp_path: Path, content: bytes) -> None:
    (tmp_path / "p").write_bytes(content)
    with pytest.raises(InvalidArgumentError, match="one line"):
        read_secret("password_file", str(tmp_path / "p"))
