//! The loop of one connection: it polls the connection, sends the output, and does what the connection asks for.

use std::cell::RefCell;
use std::io;

use ringfort_auth::Authenticator;
use ringfort_listener::clock;
use ringfort_redis::Reply;
use ringfort_redis::connection::{self, Action, Connection, Finished, Limits, Sessions};
use ringfort_request::{Code, Refusal};
use ringfort_types::Monotonic;
use tokio::time::sleep;

use super::clients::Client;
use super::commands;
use super::leader::Leaders;
use super::socket::{MEMORY_PAUSE, Socket};
use crate::worker::host::Host;

pub(super) struct Session<'a> {
    pub(super) host: &'a Host,
    pub(super) leaders: &'a Leaders,
    pub(super) sessions: &'a RefCell<Sessions>,
    pub(super) client: &'a Client,
}

impl Session<'_> {
    /// Serves the client until the connection is to be closed.
    pub(super) async fn run(&self, socket: &mut Socket) -> io::Result<()> {
        let limits = self.host.shared.limits;
        let limits = Limits {
            value_bytes_max: limits.value_bytes_max,
            request_bytes_max: limits.request_bytes_max,
        };
        let connection = &mut Connection::new(connection::Client::default(), limits);
        let (login, mut now) = (&self.client.login, clock::now());
        loop {
            if self.client.must_close.get() {
                connection.handle_stop();
            } else if !connection.input().is_empty() && !login.is_current(self.accounts(), now) {
                self.refresh_login(connection).await?;
                now = clock::now();
            }
            let action = connection.poll(now, &mut self.sessions.borrow_mut(), &|_| 0);
            self.count_finished(connection, now);
            let has_output = !connection.output().is_empty();
            socket.write(connection).await?;
            match action {
                Action::Close => return Ok(()),
                Action::Continue => {}
                // Input may have arrived while the output was sent.
                Action::Read if has_output && !connection.input().is_empty() => {}
                Action::Read => self.read(socket, connection).await?,
                Action::Sleep(until) => sleep(until.since(now)).await,
                Action::Send { .. } if socket.is_overdrawn(self.host.shared.inflight_bytes) => {
                    sleep(MEMORY_PAUSE).await;
                }
                // The client may have taken long to receive the output, so the attempt gets a new deadline.
                Action::Send { .. } if has_output => {}
                Action::Send { request, deadline } => {
                    socket.count(connection.bytes());
                    let result = self.leaders.send(login, request, (now, deadline)).await;
                    connection.handle_answer(clock::now(), &mut self.sessions.borrow_mut(), result);
                }
                Action::Wait(read, time) => {
                    let database = connection.client.database;
                    tokio::select! {
                        woken = self.leaders.wait(login, database, (read, time)) => {
                            connection.handle_woken(clock::now(), woken);
                        }
                        read = self.read(socket, connection) => read?,
                    }
                }
                Action::Run(command, words) => {
                    let state = &mut connection.client;
                    let running = commands::run(self.host, self.client, state, command, &words);
                    let reply = Box::pin(running).await.unwrap_or_else(Reply::from);
                    self.apply_login(connection);
                    connection.handle_reply(&reply);
                }
            }
            now = clock::now();
        }
    }

    fn accounts(&self) -> &Authenticator {
        &self.host.shared.accounts.authenticator
    }

    /// Waits for input, or until another task wakes the connection.
    async fn read(&self, socket: &mut Socket, connection: &mut Connection) -> io::Result<()> {
        tokio::select! {
            biased;
            read = socket.read(connection) => return read,
            () = self.client.wake.notified() => {}
        }
        if self.client.login.is_outdated(self.accounts(), clock::now()) {
            self.refresh_login(connection).await?;
        }
        Ok(())
    }

    async fn refresh_login(&self, connection: &mut Connection) -> io::Result<()> {
        let refreshed = Box::pin(self.client.login.refresh(self.accounts())).await;
        refreshed.map_err(|refusal| io::Error::other(refusal.detail.into_owned()))?;
        self.apply_login(connection);
        Ok(())
    }

    fn apply_login(&self, connection: &mut Connection) {
        let login = &self.client.login;
        connection.client.is_authenticated = login.is_authenticated();
        connection.client.grants = login.grants();
        self.client.description.borrow_mut().user = login.principal();
    }

    fn count_finished(&self, connection: &mut Connection, now: Monotonic) {
        let mut description = self.client.description.borrow_mut();
        description.database = connection.client.database;
        description.protocol = connection.client.protocol;
        let mut counters = self.host.redis.counters.borrow_mut();
        for Finished { command, error } in connection.take_finished() {
            let name = command.map_or("unknown", |command| command.name);
            (description.command, description.active) = (name, now);
            counters.count(name, error.is_some());
            let Some(error) = error else { continue };
            let code = match error.split(|byte| *byte == b' ').next() {
                Some(b"NOPERM") => Code::PermissionDenied,
                Some(b"NOAUTH") => Code::Unauthenticated,
                _ => continue,
            };
            let refusal = Refusal::new(code, String::from_utf8_lossy(&error).into_owned());
            self.client.login.audit(&format!("Redis {}", name.to_uppercase()), &refusal);
        }
    }
}
