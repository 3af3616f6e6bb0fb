"""Python programs and valkey-cli with their default settings, on the server of REDIS_URL."""

import os
import subprocess
from concurrent.futures import ThreadPoolExecutor

import django
import pytest
import redis
from celery import Celery, chord
from celery.contrib.testing.worker import start_worker
from django.conf import settings
from django.contrib.sessions.backends.cache import SessionStore
from django.core.cache import cache
from flask import Flask
from flask_limiter import Limiter

URL = os.environ["REDIS_URL"]

settings.configure(
    SECRET_KEY="test",
    CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": URL}},
)
django.setup()


@pytest.fixture(autouse=True)
def client():
    with redis.Redis.from_url(URL) as client:
        client.flushdb()
        yield client


def test_valkey_cli():
    def cli(*arguments, text=""):
        return subprocess.check_output(["valkey-cli", "-u", URL, *arguments], input=text, text=True)

    assert cli(text="set key value\nget key\n") == "OK\nvalue\n"
    assert "errors: 0, replies: 2" in cli("--pipe", text="HSET hash a 1\r\nHSET hash b 2\r\n")
    assert cli("--json", "hgetall", "hash") == '{"a":"1","b":"2"}\n'
    assert sorted(cli("--scan").split()) == ["hash", "key"]
    assert "1 hashs with 2 fields" in cli("--bigkeys")


def test_redis_py(client):
    block = client.pipeline().incr("count").zadd("scores", {"a": 1.5}).zscore("scores", "a")
    assert block.execute() == [1, 1, 1.5]
    with client.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=60)["type"] == "subscribe"
        client.publish("news", "hello")
        assert subscriber.get_message(timeout=60)["data"] == b"hello"


def test_the_lock_of_redis_py_protects_a_counter(client):
    def increment(_):
        with client.lock("lock", timeout=60, sleep=0.01) as lock:
            count = int(client.get("count") or 0)
            lock.extend(60)
            client.set("count", count + 1)

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(increment, range(40)))
    assert client.mget("count", "lock") == [b"40", None]


def test_the_cache_of_django(client):
    cache.set_many({"count": 1, "user": {"name": "Ada"}})
    assert not cache.add("count", 5)
    assert cache.incr("count") == 2
    assert cache.get_many(["count", "user", "other"]) == {"count": 2, "user": {"name": "Ada"}}
    assert cache.touch("user", 1000)
    assert 900 < client.ttl(cache.make_key("user")) <= 1000
    cache.clear()
    assert "user" not in cache


def test_the_sessions_of_django():
    session = SessionStore()
    session["user"] = "Ada"
    session.save()
    key = session.session_key
    assert SessionStore(key)["user"] == "Ada"
    session.flush()
    assert "user" not in SessionStore(key)


@pytest.mark.parametrize("strategy", ["fixed-window", "moving-window", "sliding-window-counter"])
def test_flask_limiter(strategy):
    app = Flask(__name__)
    limiter = Limiter(lambda: "user", app=app, storage_uri=URL, strategy=strategy)
    app.route("/")(limiter.limit("3/hour")(lambda: "hello"))
    browser = app.test_client()
    assert [browser.get("/").status_code for _ in range(5)] == [200, 200, 200, 429, 429]
    limiter.reset()
    assert browser.get("/").status_code == 200


def test_results_chords_and_remote_control_of_celery():
    app = Celery(broker=URL, backend=URL)

    @app.task
    def total(numbers):
        return sum(numbers)

    with start_worker(app, perform_ping_check=False, shutdown_timeout=60):
        assert chord(total.s([n, n]) for n in range(5))(total.s()).get(timeout=60) == 20
        assert len(app.control.ping(timeout=60, limit=1)) == 1
