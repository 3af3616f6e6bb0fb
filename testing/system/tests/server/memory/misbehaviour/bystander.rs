//! A well-behaved client beside a crowd. It uses another database, and never repeats a small request.

use anyhow::{Context, Result, ensure};
use ringfort_testkit::http::HttpClient;
use ringfort_testkit::{RedisClient, Server, retry, wait_until, wait_until_every};

use super::crowd::Crowd;
use super::{STEP, TIMEOUT, expect};

/// Beside a crowd of at most this size, a new connection to the same listener has to be served. A larger crowd may reach the limit of
/// connections, and the new connection then has to learn that.
const SMALL_CROWD: usize = 300;

pub(super) struct Bystander {
    /// It has opened these connections before the crowd.
    redis: RedisClient,
    http: HttpClient,
    redis_port: u16,
    http_port: u16,
    /// A full node only lets it replace its keys.
    adds_keys: bool,
    rounds: u32,
}

impl Bystander {
    pub(super) fn new(server: &Server, redis_port: u16, adds_keys: bool) -> Result<Self> {
        let (mut redis, http_port) = (RedisClient::connect(redis_port, None)?, server.port());
        expect(&mut redis, "SELECT 1", "+OK")?;
        let http = http_client(http_port);
        let mut bystander = Self { redis, http, redis_port, http_port, adds_keys, rounds: 0 };
        retry("the first requests", TIMEOUT, || bystander.write_and_read())?;
        Ok(bystander)
    }

    /// Works beside a crowd for at least so many steps. Its small requests have to succeed, and so has a medium read in the end.
    pub(super) fn watch(&mut self, mut crowd: Crowd, steps: u32) -> Result<()> {
        let crowded_port = (crowd.size() > SMALL_CROWD).then_some(crowd.port());
        std::thread::scope(|scope| {
            let (sender, taken) = std::sync::mpsc::channel::<()>();
            let misbehaving = scope.spawn(move || {
                wait_until_every(STEP, "the end of the case", 4 * TIMEOUT, || {
                    crowd.step().map(|()| sender.send(()).err().map(drop))
                })
            });
            let mut count = 0;
            let served = wait_until("a medium read", TIMEOUT, || {
                taken.recv()?;
                count += 1 + u32::try_from(taken.try_iter().count())?;
                self.write_and_read()?;
                self.connect_and_read(crowded_port).context("on a new connection")?;
                Ok((count >= steps && self.http.get("/v1/kv/medium")?.status == 200).then_some(()))
            });
            drop(taken);
            misbehaving.join().unwrap().and(served)
        })
    }

    fn key(&self) -> String {
        format!("order-{}", self.rounds)
    }

    fn write_and_read(&mut self) -> Result<()> {
        self.rounds += u32::from(self.adds_keys);
        let key = self.key();
        expect(&mut self.redis, &format!("SET {key} 1"), "+OK")?;
        let put = self.http.put(&key, b"1")?;
        ensure!(put.status == 200, "a put gets {}", put.text());
        expect(&mut self.redis, &format!("GET {key}"), "$1 1")?;
        let get = self.http.get(&format!("/v1/kv/{key}"))?;
        ensure!(get.status == 200, "a get gets {}", get.text());
        Ok(())
    }

    fn connect_and_read(&self, crowded_port: Option<u16>) -> Result<()> {
        let mut redis = RedisClient::connect(self.redis_port, None)?;
        let reply = redis.call("SELECT 1")?;
        if crowded_port != Some(self.redis_port) || !reply.starts_with("-ERR max number of clients")
        {
            ensure!(reply == "+OK", "SELECT gets {reply}");
            expect(&mut redis, &format!("GET {}", self.key()), "$1 1")?;
        }
        let get = http_client(self.http_port).get(&format!("/v1/kv/{}", self.key()))?;
        let is_told = crowded_port == Some(self.http_port) && get.text().contains("connections");
        ensure!(get.status == 200 || get.status == 503 && is_told, "a get gets {}", get.text());
        Ok(())
    }
}

fn http_client(port: u16) -> HttpClient {
    HttpClient::new(port).with_timeout(TIMEOUT).with_header("Ringfort-Timeout-Ms", "30000")
}
