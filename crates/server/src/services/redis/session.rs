//! The loop of one connection: it polls the connection, sends the output, and does what the connection asks for.

use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

use ringfort_api::Serving;
use ringfort_listener::clock;
use ringfort_redis::Reply;
use ringfort_redis::connection::{self, Action, Connection, Finished, Limits, Sessions};
use ringfort_redis::tracking::Escort;
use ringfort_request::redis::{RedisAnswer, RedisRequest, RedisWait, RedisWoken};
use ringfort_request::{Code, Refusal};
use ringfort_types::{FeatureLevel, Monotonic};
use tokio::sync::Notify;
use tokio::task::unconstrained;
use tokio::time::{sleep, timeout};

use super::clients::Client;
use super::leader::{AttemptTimes, Leaders};
use super::memberships::Memberships;
use super::socket::{MEMORY_PAUSE, Socket};
use super::tracking::sender;
use super::{activity, commands, outbox};
use crate::services::handles::{CommandHandles, Shards};

/// The time for a subscriber that is closed in order to take the rest of its mailbox.
const MAILBOX_TIME: Duration = Duration::from_secs(5);
/// A blocked command ends at most this long after its timeout. Usually the leader has ended the wait by then, and wakes no client in vain.
const LATENESS_MAX: Duration = Duration::from_millis(30);
/// Libraries prepare or test a connection with these commands, and then send the application's command without looking at the socket.
const SETUP_COMMANDS: [&str; 10] =
    ["auth", "client", "command", "config", "echo", "hello", "info", "ping", "role", "select"];

pub(super) struct Session<'a, S, B> {
    pub(super) shell: &'a S,
    pub(super) leaders: &'a Leaders<S, B>,
    pub(super) sessions: &'a RefCell<Sessions>,
    /// Wakes the task that releases answers.
    pub(super) releases: &'a Notify,
    pub(super) client: &'a Client,
    /// Whether the client has got a reply since the node began to stop. The replies to [`SETUP_COMMANDS`] do not count.
    pub(super) has_last_reply: Cell<bool>,
    pub(super) escort: RefCell<Escort>,
}

impl<S: CommandHandles + Shards, B: Serving> Session<'_, S, B> {
    /// Serves the client until the connection is to be closed.
    pub(super) async fn run(&self, socket: &mut Socket) -> io::Result<()> {
        let (redis, connection) = (self.shell.redis(), &mut self.connect());
        let (tracking, broker) = (&redis.tracking, &redis.broker);
        let Self { client, sessions, .. } = *self;
        let guard = Memberships { tracking, broker, client, connection, sessions };
        let result = self.exchange(socket, guard.connection).await;
        drop(guard);
        self.hasten_release();
        result
    }

    /// Answers commands, and sends messages and invalidations beside the replies.
    async fn exchange(&self, socket: &mut Socket, connection: &mut Connection) -> io::Result<()> {
        let writer = Rc::clone(&socket.writer);
        let mut serving = pin!(self.converse(socket, connection));
        let mut sending = pin!(outbox::run(self.shell, self.client, Rc::clone(&writer)));
        // A turn has to hand its invalidations to the socket, unless the socket is full.
        let mut invalidating = pin!(unconstrained(sender::run(self.shell, self.client, writer)));
        let (client, tracking, mut is_first) = (self.client, &self.shell.redis().tracking, true);
        // Only `serving` and `sending` change whether the connection has a mailbox.
        poll_fn(|context| {
            let (mut result, mut turn) = (serving.as_mut().poll(context), None);
            // The first poll lets the signal wake this task, because another connection may enrol this one at any time.
            if result.is_pending() && (std::mem::take(&mut is_first) || client.is_enrolled.get()) {
                if pin!(client.signals.invalidated.wait()).poll(context).is_ready() {
                    turn = tracking.with(|tracker| tracker.begin_turn(client.id));
                    client.has_due_mail.set(true);
                }
                result = invalidating.as_mut().poll(context);
            }
            if result.is_pending() && client.has_mailbox.get() {
                result = sending.as_mut().poll(context);
            }
            turn.into_iter().for_each(|turn| tracking.end_turn(turn));
            result
        })
        .await
    }

    fn connect(&self) -> Connection {
        let limits = self.shell.info().limits;
        let limits = Limits {
            value_bytes_max: limits.value_bytes_max,
            request_bytes_max: limits.request_bytes_max,
        };
        let mut connection = Connection::new(connection::Client::default(), limits);
        connection.client.lacks_functions = true;
        connection
    }

    fn hasten_release(&self) {
        if self.sessions.borrow().has_urgent_release() {
            self.releases.notify_one();
        }
    }

    async fn converse(&self, socket: &mut Socket, connection: &mut Connection) -> io::Result<()> {
        let mut request_time = Duration::ZERO;
        loop {
            let (now, work) = (self.prepare(socket, connection).await?, RefCell::new(0));
            let broker = &self.shell.redis().broker;
            let receivers =
                |key: &[u8]| broker.subscribers().receivers(key, &mut work.borrow_mut());
            let action = connection.poll(now, &mut self.sessions.borrow_mut(), &receivers);
            self.count_finished(connection, now, &mut request_time);
            if connection.client.tracking.is_some() {
                Box::pin(self.await_feed(connection)).await;
            }
            let defers = matches!(action, Action::Send { .. })
                && !self.client.has_mailbox.get()
                && !self.client.is_enrolled.get()
                && connection.only_confirms_block();
            let has_output = !defers && !connection.output().is_empty();
            if !defers {
                self.write(socket, connection).await?;
            }
            if has_output && self.shell.clients().is_closing.get() {
                let is_setup = SETUP_COMMANDS.contains(&self.client.description.borrow().command);
                self.has_last_reply.update(|has| has || !is_setup);
            }
            match action {
                Action::Close => {
                    return timeout(MAILBOX_TIME, self.empty_mailbox(connection)).await?;
                }
                _ if self.is_held(&action) => Box::pin(broker.until_released(self.client.id)).await,
                Action::Continue => {}
                // Input may have arrived while the output was sent.
                Action::Read if has_output && !connection.input().is_empty() => {}
                Action::Read if self.should_stop(connection) => {}
                Action::Read => self.read(socket, connection).await?,
                Action::Sleep(until) => sleep(until.since(now)).await,
                // A mailbox would take the pieces of a large reply faster than the client reads them.
                Action::Send { request, .. }
                    if request.piece.is_some() && self.client.has_mailbox.get() =>
                {
                    timeout(connection::PATIENCE, self.empty_mailbox(connection)).await??;
                }
                Action::Send { request, .. } if request.is_write() && socket.is_overdrawn() => {
                    sleep(MEMORY_PAUSE).await;
                }
                // The client may have taken long to receive the output, so the times are computed again.
                Action::Send { .. } | Action::Wait(..) if has_output => {}
                Action::Send { request, deadline } => {
                    let times = AttemptTimes { arrived: now, deadline };
                    request_time += self.send(socket, connection, request, times).await;
                }
                Action::Wait(read, time) => {
                    Box::pin(self.wait(socket, connection, (read, time))).await?;
                }
                // After `RESET`, the client may no longer read the messages in its mailbox.
                Action::Run(command, _)
                    if command.name == "reset" && self.client.has_mailbox.get() =>
                {
                    broker.subscribers().add_barrier(self.client.id);
                    Box::pin(broker.until_released(self.client.id)).await;
                    timeout(MAILBOX_TIME, self.empty_mailbox(connection)).await??;
                }
                Action::Run(command, words) => {
                    let state = &mut connection.client;
                    let running = commands::run(
                        (self.shell, self.leaders),
                        self.client,
                        state,
                        command,
                        &words,
                    );
                    let reply = Box::pin(running).await.unwrap_or_else(Reply::from);
                    self.apply_login(connection);
                    connection.handle_reply(&reply);
                }
            }
        }
    }

    /// Tells the connection about changed grants, a client that has gone, and a node that stops. Returns the time.
    async fn prepare(
        &self,
        socket: &mut Socket,
        connection: &mut Connection,
    ) -> io::Result<Monotonic> {
        let mut now = clock::now();
        // A feature level never decreases.
        if connection.client.lacks_functions {
            let level = self.shell.map().settings().feature_level;
            connection.client.lacks_functions = level < FeatureLevel::REDIS_FUNCTIONS;
        }
        if self.shell.clients().is_closing.get() || connection.has_blocking_command() {
            socket.read_arrived(connection)?;
        }
        if self.should_stop(connection) {
            connection.handle_stop();
        } else if !connection.input().is_empty()
            && !self.client.login.is_current(self.shell.authenticator(), now)
        {
            self.refresh_login(connection).await?;
            now = clock::now();
        }
        Ok(now)
    }

    /// A node that stops closes a connection directly after a reply, so that the client's pool notices the end before the next command.
    /// At any other moment, a command could be on its way. Some clients, such as Celery, do not send such a command again.
    fn should_stop(&self, connection: &Connection) -> bool {
        self.client.must_close.get() || self.has_last_reply.get() && !connection.has_untaken_input()
    }

    /// Only changes of subscriptions pass a subscriber's barrier. Other commands could publish, or change the protocol or the user.
    fn is_held(&self, action: &Action) -> bool {
        self.client.has_mailbox.get()
            && match action {
                Action::Run(command, _) => !command.name.ends_with("subscribe"),
                _ => matches!(action, Action::Send { .. }),
            }
            && self.shell.redis().broker.subscribers().is_held(self.client.id)
    }

    /// Makes one attempt of a request, and returns its duration.
    async fn send(
        &self,
        socket: &mut Socket,
        connection: &mut Connection,
        request: Arc<RedisRequest>,
        times: AttemptTimes,
    ) -> Duration {
        socket.count_arrived(connection, 0);
        let (login, tracking) = (&self.client.login, &self.shell.redis().tracking);
        let tracks = connection.client.tracking.is_some();
        if tracks {
            tracking.with(|tracker| self.escort.borrow_mut().begin(tracker, &request));
        }
        let (mut result, mut now) = self.leaders.send(login, &request, times).await;
        let bytes = result.as_ref().map_or(0, |answer| answer.replies.len());
        // The size of a reply is not known in advance. So a read is repeated when there is memory for its reply.
        if !request.is_write() && !socket.may_keep(bytes) {
            let detail = "the replies that wait for other clients exceed limits.inflight_bytes";
            result = Err(Refusal::new(Code::Overloaded, detail));
            while !socket.may_keep(bytes) && clock::now() < times.deadline {
                sleep(MEMORY_PAUSE).await;
            }
            if socket.may_keep(bytes) {
                socket.count_arrived(connection, bytes);
                let again = AttemptTimes { arrived: clock::now(), ..times };
                (result, _) = Box::pin(self.leaders.send(login, &request, again)).await;
            }
            now = clock::now();
        }
        if let Ok(answer) = &result {
            let own = self.client.description.borrow();
            let client = || (login.actor(), [own.address.to_string(), own.name.clone()]);
            activity::record(self.shell, &request, answer, client);
        }
        if tracks || tracking.concerns(&request) {
            Box::pin(self.await_invalidations(connection, &request, result.as_ref().ok())).await;
            now = clock::now();
        }
        // The connection reuses the programs if it has their only reference.
        drop(request);
        connection.handle_answer(now, &mut self.sessions.borrow_mut(), result);
        self.hasten_release();
        now.since(times.arrived)
    }

    /// Waits until the node follows the changes of the keys that the connection may cache next.
    async fn await_feed(&self, connection: &Connection) {
        let is_ready =
            |tracker: &mut _| self.escort.borrow().is_ready(tracker, clock::now(), connection);
        self.shell.redis().tracking.until(is_ready).await;
    }

    /// Notes which keys an attempt has read, and waits until this node has sent the invalidations for its writes.
    async fn await_invalidations(
        &self,
        connection: &Connection,
        request: &RedisRequest,
        answer: Option<&RedisAnswer>,
    ) {
        let tracking = &self.shell.redis().tracking;
        let barrier = tracking.with(|tracker| {
            if !tracker.has_feed(request.database) {
                tracking.note_feed(tracker, request.database);
            }
            self.escort.borrow_mut().end(tracker, connection, request, answer)
        });
        tracking.pass(barrier).await;
    }

    /// Lets a blocked command wait at the leader. The input is read meanwhile, because only its end shows that the client has gone.
    async fn wait(
        &self,
        socket: &mut Socket,
        connection: &mut Connection,
        (read, time): (RedisWait, Duration),
    ) -> io::Result<()> {
        let (login, grants) = (&self.client.login, connection.client.grants.clone());
        let (first, until) = (read.names.first().cloned(), connection.blocked_until());
        let lateness = LATENESS_MAX.min(time / 20);
        let left = until.map_or(Duration::MAX, |until| until.since(clock::now()) + lateness);
        let mut waiting = pin!(timeout(left, self.leaders.wait(login, (read, time))));
        let woken = loop {
            if connection.input().len() > self.shell.info().limits.request_bytes_max {
                return Err(io::Error::other(
                    "the input of a blocked client exceeds limits.max_request_bytes",
                ));
            } else if connection.has_input_ended() || self.should_stop(connection) {
                return Ok(());
            } else if connection.client.grants != grants {
                // The command runs again, and fails if it has lost its permission.
                break Ok(RedisWoken { name: first });
            }
            tokio::select! {
                biased;
                read = self.read(socket, connection) => read?,
                woken = &mut waiting => break woken.unwrap_or(Ok(RedisWoken::default())),
            }
            self.write(socket, connection).await?;
        };
        let will_run = woken.as_ref().is_ok_and(|woken| woken.name.is_some());
        if will_run && !login.is_current(self.shell.authenticator(), clock::now()) {
            self.refresh_login(connection).await?;
        }
        connection.handle_woken(clock::now(), woken);
        Ok(())
    }

    /// Appends the invalidations to the replies, so that a reply that is outdated already leaves together with its invalidation.
    fn append_invalidations(&self, connection: &mut Connection) {
        let hearing = sender::hearing(self.shell, self.client);
        let is_redirected =
            connection.client.tracking.as_ref().is_some_and(|it| it.redirect.is_some());
        self.shell.redis().tracking.with(|tracker| {
            // On another connection, an invalidation could overtake the reply.
            if !is_redirected {
                self.escort.borrow_mut().track(tracker);
            }
            tracker.take_mail(self.client.id, hearing, connection.output());
        });
    }

    /// Sends the output, or moves the output of a subscriber into its mailbox.
    async fn write(&self, socket: &mut Socket, connection: &mut Connection) -> io::Result<()> {
        let is_partial = connection.has_partial_reply();
        self.client.has_open_reply.set(true);
        if self.client.is_enrolled.get() && !is_partial {
            self.append_invalidations(connection);
        }
        if self.client.has_mailbox.get() {
            // No write to a socket makes a long pipeline of a subscriber give way to other tasks.
            tokio::task::consume_budget().await;
        }
        while self.client.has_mailbox.get()
            && !outbox::post(self.shell, self.client, connection.output())?
        {
            sleep(MEMORY_PAUSE).await;
            self.refresh_outdated_login(connection).await?;
        }
        socket.write(connection).await?;
        self.client.has_open_reply.set(is_partial);
        if self.client.is_enrolled.get() && !is_partial {
            self.client.has_due_mail.set(self.shell.redis().tracking.with(|tracker| {
                self.escort.borrow_mut().track(tracker);
                tracker.has_mail(self.client.id)
            }));
        }
        Ok(())
    }

    /// Waits until a subscriber has got its last messages and replies.
    async fn empty_mailbox(&self, connection: &mut Connection) -> io::Result<()> {
        while self.client.has_mailbox.get() {
            self.shell.redis().broker.subscribers().unsubscribe_all(self.client.id);
            outbox::post(self.shell, self.client, connection.output())?;
            self.refresh_outdated_login(connection).await?;
            self.client.signals.mail.raise();
            sleep(MEMORY_PAUSE).await;
        }
        Ok(())
    }

    /// Waits for input, or until another task wakes the connection.
    async fn read(&self, socket: &mut Socket, connection: &mut Connection) -> io::Result<()> {
        tokio::select! {
            biased;
            read = socket.read(connection) => return read,
            () = self.client.signals.wake.wait() => {}
        }
        self.refresh_outdated_login(connection).await
    }

    async fn refresh_outdated_login(&self, connection: &mut Connection) -> io::Result<()> {
        if self.client.login.is_outdated(self.shell.authenticator(), clock::now()) {
            self.refresh_login(connection).await?;
        }
        Ok(())
    }

    async fn refresh_login(&self, connection: &mut Connection) -> io::Result<()> {
        let refreshed = Box::pin(self.client.login.refresh(self.shell.authenticator())).await;
        refreshed.map_err(|refusal| io::Error::other(refusal.detail.into_owned()))?;
        self.apply_login(connection);
        Ok(())
    }

    fn apply_login(&self, connection: &mut Connection) {
        let login = &self.client.login;
        connection.client.is_authenticated = login.is_authenticated();
        connection.client.grants = login.grants();
        connection.client.user = login.principal().as_str().to_owned().into();
        self.client.description.borrow_mut().user = login.principal();
        if self.client.has_mailbox.get() {
            self.shell.redis().broker.subscribers().update(self.client.id, &connection.client);
        }
        let (id, tracking) = (self.client.id, &self.shell.redis().tracking);
        if self.client.is_enrolled.get() && tracking.with(|it| it.update(id, &connection.client)) {
            self.client.close();
        }
    }

    fn count_finished(
        &self,
        connection: &mut Connection,
        now: Monotonic,
        request_time: &mut Duration,
    ) {
        let mut description = self.client.description.borrow_mut();
        description.database = connection.client.database;
        description.protocol = connection.client.protocol;
        let mut counters = self.shell.clients().counters.borrow_mut();
        description.status = connection.status();
        let finished = connection.take_finished();
        let count = finished.as_slice().iter().map(|it| it.calls).sum::<u32>();
        let time = if count == 0 { Duration::ZERO } else { std::mem::take(request_time) / count };
        for Finished { command, calls, error } in finished {
            let name = command.map_or("unknown", |command| command.name);
            (description.command, description.active) = (name, now);
            counters.count(name, calls, error.is_some(), time * calls);
            if self.client.has_mailbox.get() && matches!(name, "ping" | "quit") {
                self.shell.redis().broker.subscribers().add_barrier(self.client.id);
            }
            let Some(error) = error else { continue };
            let code = match error.split(|byte| *byte == b' ').next() {
                Some(b"NOPERM") => Code::PermissionDenied,
                Some(b"NOAUTH") => Code::Unauthenticated,
                _ => continue,
            };
            let refusal = Refusal::new(code, String::from_utf8_lossy(&error).into_owned());
            self.client.login.audit(&format!("Redis {}", name.to_uppercase()), &refusal);
        }
        if let Some(running) = description.status.running {
            description.command = running.name;
        }
    }
}
